// The console: who is logged in, which page is open, and the keys that lead there.

import { html } from "htm/preact";
import { render } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import * as api from "./api.js";
import { Clusters } from "./clusters.js";
import { Configure } from "./configure.js";
import { Heading } from "./heading.js";
import { Log, Network, Problems, Refused } from "./network.js";
import { Table } from "./parts.js";
import { Badge } from "./problems.js";
import { Queues } from "./queues.js";
import { amend, currentRoute, go, listRoute, usePosition, useRoute } from "./route.js";
import { recordSessionEvent, store, useStore, whoAmI } from "./store.js";
import { Subscriptions } from "./subscriptions.js";
import "./text.js";
import { Topics } from "./topics.js";
import { Addresses, Clients, Links } from "./traffic.js";
import { Unanswered } from "./unanswered.js";

// The tabs, each with its pages: name in the URL, title, component and key.
const groups = Object.entries({
  Health: [["problems", "Problems", Problems, "p"], ["refused", "Refused", Refused, "8"], ["log", "Log", Log, "9"]],
  Network: [["network", "Routers", Network, "1"], ["clusters", "Clusters", Clusters, "7"]],
  Traffic: [["addresses", "Addresses", Addresses, "2"], ["clients", "Clients", Clients, "3"], ["links", "Links", Links, "4"]],
  Queues: [["queues", "Queues", Queues, "5"], ["topics", "Topics", Topics, "o"], ["subscriptions", "Subscriptions", Subscriptions, "6"]],
  Configure: [["configure", "Configure", Configure, "0"]],
});
const pages = groups.flatMap(([, members]) => members);

// Not a password field, which the browser would offer to save.
const TokenField = () => html`<label>Token <input name="token" class="masked" autocomplete="off" autocapitalize="off" spellcheck=${false} autofocus required /></label>`;

function Login({ session }) {
  const [refusal, setRefusal] = useState(session.ended ?? "");
  const [byToken, setByToken] = useState(session.tokens && (!session.passwords || !!session.ended));
  const asks = session.passwords || session.tokens;
  const [busy, setBusy] = useState(false);
  /** @param {{user?: string, password?: string, token?: string}} credentials */
  async function enter(credentials) {
    setBusy(true);
    setRefusal("");
    try {
      await api.login(credentials);
      await recordSessionEvent("login");
    } catch (r) {
      setRefusal(r.message);
    }
    setBusy(false);
  }
  useEffect(() => void (session.anonymous && !asks && enter({})), []); // there is nothing to ask
  return html`<main class="login"><form onsubmit=${(e) => (e.preventDefault(), enter(Object.fromEntries(new FormData(e.target))))}>
    <h1><${Mark} /> ${session.router}</h1>
    ${byToken && html`<${TokenField} />`}
    ${session.passwords && !byToken && html`<label>User <input name="user" autocomplete="username" autofocus required /></label>
      <label>Password <input name="password" type="password" autocomplete="current-password" required /></label>`}
    ${asks && html`<button class="primary" disabled=${busy}>${busy ? "Logging in…" : "Log in"}</button>`}
    ${session.passwords && session.tokens && html`<button type="button" class="plain" onclick=${() => setByToken(!byToken)}>${byToken ? "Use a password" : "Use a token"}</button>`}
    ${session.anonymous && html`<button type="button" class=${asks ? "plain" : "primary"} disabled=${busy} onclick=${() => enter({})}>${asks ? "Continue anonymously" : "Open the console"}</button>`}
    ${refusal && html`<p class="error" role="alert">${refusal}</p>`}
  </form></main>`;
}

const Mark = () => html`<svg class="mark" viewBox="0 0 32 32" aria-hidden="true"><path d="M8 9 24 9 16 24z" /><circle cx="8" cy="9" r="5" /><circle cx="24" cy="9" r="5" /><circle cx="16" cy="24" r="5" /></svg>`;

const themes = { auto: "light dark", light: "light", dark: "dark" };

function useTheme() {
  const [theme, setTheme] = useState(localStorage.theme ?? "auto");
  document.documentElement.style.colorScheme = themes[theme] ?? themes.auto;
  // The key listener may date from an earlier render, so the next theme must follow from the current state.
  const next = (current) => ({ auto: "dark", dark: "light", light: "auto" })[current] ?? "auto";
  return [theme, () => setTheme((current) => (localStorage.theme = next(current)))];
}

function App() {
  const { session, network, error } = useStore();
  const at = useRoute();
  const [theme, nextTheme] = useTheme();
  const search = useRef(null);
  const [help, setHelp] = useState(false);
  const [logoutError, setLogoutError] = useState("");
  useEffect(() => setLogoutError(""), [session?.open]);
  usePosition();

  async function logOut() {
    setLogoutError("");
    try {
      await api.logout();
    } catch (refusal) {
      return setLogoutError(refusal.message);
    }
    await recordSessionEvent("logout");
  }
  // The diagram has no list, so the filter searches the addresses.
  const filter = (text) => (currentRoute().page === "network" ? go({ page: "addresses", filter: text }) : amend({ filter: text }));

  // Out of a field, then out of what is open, the innermost first.
  function escape(e) {
    const now = currentRoute();
    const open = ["entity", "client", "subscription", "queue", "address", now.page === "network" && "router", "filter"].find((name) => name && now[name] != null);
    if (document.querySelector("dialog[open]")) return; // the list of shortcuts closes by itself
    if (e.target === search.current) amend({ filter: "" });
    if (/^(INPUT|SELECT|TEXTAREA)$/.test(e.target.tagName)) return e.target.blur();
    if (open === "filter") amend({ filter: "" });
    else if (open === "queue" || open === "address") go(listRoute(now.page));
    else if (open) go({ ...now, [open]: undefined });
  }
  useEffect(() => {
    const pressed = (e) => {
      if (e.ctrlKey || e.metaKey || e.altKey || document.querySelector("dialog.confirm")) return;
      if (e.key === "Escape") return escape(e);
      if (/^(INPUT|SELECT|TEXTAREA)$/.test(e.target.tagName)) return;
      const page = pages.find(([, , , key]) => key === e.key);
      if (page) go({ page: page[0] });
      else if (e.key === "/") e.preventDefault(), search.current?.focus();
      else if (e.key === "?") setHelp((h) => !h);
      else if (e.key === "t") nextTheme();
    };
    addEventListener("keydown", pressed);
    return () => removeEventListener("keydown", pressed);
  });

  if (!session) return html`<p class="center quiet">${error || "Loading…"}</p>`;
  if (!session.open) return html`<${Login} session=${session} />`;
  if (!network) return html`<p class="center quiet">${error || "Loading the network…"}</p>`;
  const [pageName, pageTitle, Page] = pages.find(([name]) => name === at.page) ?? pages[0];
  const [, siblings] = groups.find(([, members]) => members.some(([name]) => name === pageName));
  return html`
    <header>
      <a class="home" href="#problems" aria-label=${`${network.self}: problems`}><${Mark} /> <b>${network.self}</b></a>
      <nav aria-label="sections">${groups.map(([title, members], i) => html`<a href=${"#" + members[0][0]} aria-current=${members === siblings ? "true" : undefined}>${title}${
        i === 0 && html`<${Badge} network=${network} />`}</a>`)}</nav>
      <input ref=${search} type="search" placeholder="Filter  /" aria-label="filter" value=${at.filter ?? ""}
        disabled=${at.view === "messages" || at.view === "publish"} oninput=${(e) => filter(e.target.value)} />
      <button class="plain roomy" title="Keyboard shortcuts (?)" aria-label="keyboard shortcuts" onclick=${() => setHelp(true)}>?</button>
      <button class="plain" title="Switch theme (t)" aria-label=${`theme: ${theme}`} onclick=${nextTheme}>${{ auto: "◐", dark: "●", light: "○" }[theme]}</button>
      ${session.user && html`<button class="plain logout" title=${session.mayChange ? "" : "You cannot change the router, browse or tap. You can publish and consume where your policy allows it."} onclick=${logOut}>Log out<span class="roomy"> ${session.user}</span></button>`}
    </header>
    ${siblings.length > 1 && html`<nav class="pages" aria-label="pages">${siblings.map(([name, title]) => html`<a href=${"#" + name} aria-current=${name === pageName ? "page" : undefined}>${title}</a>`)}</nav>`}
    ${error && html`<p class="lost" role="status">${error} Showing data from ${new Date(network.time * 1000).toLocaleTimeString()}.</p>`}
    ${logoutError && html`<p class="lost" role="alert">The logout has failed, so you may still be logged in. ${logoutError}</p>`}
    <main><${Heading} title=${[at.queue ?? at.address ?? at.topic, pageTitle].filter(Boolean).join(" - ")} router=${network.self} /><${Unanswered} /><${Page} store=${store} at=${at} go=${go} Table=${Table} /></main>
    ${help && html`<dialog ref=${(d) => d && !d.open && d.showModal()} onclose=${() => setHelp(false)} onclick=${() => setHelp(false)}><h2>Keyboard shortcuts</h2><dl>
      ${pages.map(([, title, , key]) => html`<dt><kbd>${key}</kbd></dt><dd>${title}</dd>`)}
      <dt><kbd>/</kbd></dt><dd>Filter</dd><dt><kbd>t</kbd></dt><dd>Switch theme</dd><dt><kbd>↑</kbd> <kbd>↓</kbd></dt><dd>Move between rows or nodes</dd>
      <dt><kbd>Esc</kbd></dt><dd>Close</dd></dl><button onclick=${() => setHelp(false)}>Close</button></dialog>`}`;
}

render(html`<${App} />`, document.getElementById("app"));
whoAmI();
