#!/bin/bash
# Lints the Python, JavaScript and shell files that exempt.txt does not list, and type-checks those that are not tests.
# "make lint-scripts" installs the tools and runs this script. All tools run, even after one has failed.
set -euo pipefail
cd "$(dirname "$0")/../.."

config=.ci/lint
python_tools=bin/lint/bin
node_tools=$config/node_modules/.bin
status=0

# language FILE prints python, javascript or shell, by the file's extension or else its "#!" line.
language() {
	case ${1##*/} in
	*.py) echo python ;;
	*.js | *.mjs | *.cjs) echo javascript ;;
	*.sh | *.bash) echo shell ;;
	*.*) ;;
	*)
		case $(head -n 1 "$1" | tr -d '\0') in
		'#!'*python*) echo python ;;
		'#!'*[/\ ]sh | '#!'*[/\ ]sh\ * | '#!'*bash*) echo shell ;;
		esac
		;;
	esac
}

# is_test FILE succeeds for test code. The benchmarks are programs that users run, so they are not test code.
is_test() {
	[[ $1 != tests/bench/* && ($1 == tests/* || $1 == */testdata/*) ]]
}

# check NAME COMMAND... runs one tool and records its failure.
check() {
	echo "$1"
	"${@:2}" || status=1
}

# check_javascript_types FILE... runs tsc, which also checks every file that these import. Errors in exempt files are dropped.
check_javascript_types() {
	local report code=0 line path keep=yes dropped=no failed=no
	echo "tsc --checkJs"
	report=$("$node_tools/tsc" --allowJs --checkJs --noEmit --strict --skipLibCheck --pretty false --maxNodeModuleJsDepth 0 \
		--target es2022 --module preserve --typeRoots "$config/node_modules/@types" "$@" 2>&1) || code=$?
	((code != 0)) || return 0
	while IFS= read -r line; do
		if [[ $line != ' '* ]]; then # an indented line continues the previous error
			path=${line%%(*} keep=yes
			if [[ -n $path && -n ${exempt[$path]-} ]]; then keep=no dropped=yes; fi
		fi
		if [[ $keep == yes ]]; then
			echo "$line"
			failed=yes
		fi
	done <<<"$report"
	if [[ $failed == yes || $dropped == no ]]; then status=1; fi
}

declare -A exempt
while IFS= read -r file; do
	exempt[$file]=yes
	if [[ ! -e $file ]]; then
		echo "$config/exempt.txt lists $file, which does not exist: remove or correct the line"
		status=1
	fi
done < <(grep -v '^#' "$config/exempt.txt")

python=() typed_python=() javascript=() typed_javascript=() shell=()
files=$(git -c core.quotePath=false ls-files --cached --others --exclude-standard)
while IFS= read -r file; do
	[[ $file != *.go && -f $file && -z ${exempt[$file]-} ]] || continue
	case $(language "$file") in
	python)
		python+=("$file")
		is_test "$file" || typed_python+=("$file")
		;;
	javascript)
		javascript+=("$file")
		is_test "$file" || typed_javascript+=("$file")
		;;
	shell) shell+=("$file") ;;
	esac
done <<<"$files"

if ((${#python[@]})); then check ruff "$python_tools/ruff" check --quiet --no-cache --config "$config/ruff.toml" "${python[@]}"; fi
# One file at a time, because mypy refuses two scripts with the same name.
for file in "${typed_python[@]}"; do check "mypy $file" "$python_tools/mypy" --config-file "$config/mypy.ini" "$file"; done
if ((${#javascript[@]})); then check eslint "$node_tools/eslint" --max-warnings 0 --config "$config/eslint.config.js" "${javascript[@]}"; fi
if ((${#typed_javascript[@]})); then check_javascript_types "${typed_javascript[@]}"; fi
if ((${#shell[@]})); then check shellcheck "$python_tools/shellcheck" --external-sources --source-path=SCRIPTDIR "${shell[@]}"; fi
exit $status
