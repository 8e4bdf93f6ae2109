import js from "@eslint/js";
import globals from "globals";

const consolePage = ["web/console/ui/**"];

export default [
  js.configs.recommended,
  { files: consolePage, languageOptions: { globals: globals.browser } },
  { ignores: consolePage, languageOptions: { globals: globals.node } },
];
