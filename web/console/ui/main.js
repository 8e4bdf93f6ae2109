// The console: who is logged in, which page is open, and the keys that lead there.

import { html } from "htm/preact";
import { render } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import * as api from "./api.js";
import { Clusters } from "./clusters.js";
import { Configure } from "./configure.js";
import { Heading } from "./heading.js";
import { Log, Network, problemsOf, Refused } from "./network.js";
import { Table } from "./parts.js";
import { Queues } from "./queues.js";
import { store, useStore, whoAmI } from "./store.js";
import { Subscriptions } from "./subscriptions.js";
import "./text.js";
import { Topics } from "./topics.js";
import { Addresses, Clients, Links } from "./traffic.js";

const pages = [
  ["network", "Network", Network],
  ["addresses", "Addresses", Addresses],
  ["clients", "Clients", Clients],
  ["links", "Links", Links],
  ["queues", "Queues", Queues],
  ["topics", "Topics", Topics],
  ["subscriptions", "Subscriptions", Subscriptions],
  ["clusters", "Clusters", Clusters],
  ["refused", "Refused", Refused],
  ["log", "Log", Log],
  ["configure", "Configure", Configure],
];
const pageKeys = [..."12345o67890"];

// What is open stands behind the #, so that a view can be sent to a colleague: #addresses?address=orders
function read() {
  const [page, rest] = location.hash.slice(1).split("?");
  return { page: page || "network", ...Object.fromEntries(new URLSearchParams(rest)) };
}

function go({ page, ...rest }) {
  const said = Object.entries(rest).filter(([, value]) => value != null);
  location.hash = page + (said.length ? "?" + new URLSearchParams(said) : "");
}

function useRoute() {
  const [at, setAt] = useState(read);
  useEffect(() => {
    const moved = () => setAt(read());
    addEventListener("hashchange", moved);
    return () => removeEventListener("hashchange", moved);
  }, []);
  return at;
}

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
      await whoAmI();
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
  const next = { auto: "dark", dark: "light", light: "auto" }[theme] ?? "auto";
  return [theme, () => ((localStorage.theme = next), setTheme(next))];
}

function App() {
  const { session, network, error } = useStore();
  const at = useRoute();
  const [theme, nextTheme] = useTheme();
  const search = useRef(null);
  const [help, setHelp] = useState(false);

  // Out of a field, then out of what is open, the innermost first.
  function escape(e) {
    const now = read();
    const open = ["entity", "client", "subscription", "queue", "address", now.page === "network" && "router", "filter"].find((name) => name && now[name] != null);
    if (help) return; // it closes by itself
    if (e.target === search.current) go({ ...now, filter: undefined });
    if (/^(INPUT|SELECT|TEXTAREA)$/.test(e.target.tagName)) return e.target.blur();
    if (open) go({ ...now, [open]: undefined });
  }
  useEffect(() => {
    const pressed = (e) => {
      if (e.ctrlKey || e.metaKey || e.altKey || document.querySelector("dialog.confirm")) return;
      if (e.key === "Escape") return escape(e);
      if (/^(INPUT|SELECT|TEXTAREA)$/.test(e.target.tagName)) return;
      const page = pages[pageKeys.indexOf(e.key)];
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
  const [, pageTitle, Page] = pages.find(([name]) => name === at.page) ?? pages[0];
  const wrong = problemsOf(network).length;
  return html`
    <header>
      <a class="home" href="#network" aria-label=${`${network.self}: network`}><${Mark} /> <b>${network.self}</b></a>
      <nav>${pages.map(([name, title]) => html`<a href=${"#" + name} aria-current=${Page === pages.find((p) => p[0] === name)[2] ? "page" : undefined}>${title}${
        name === "network" && wrong > 0 && html` <span class="badge" title="current problems">${wrong}</span>`}</a>`)}</nav>
      <input ref=${search} type="search" placeholder="Filter  /" aria-label="filter" value=${at.filter ?? ""}
        oninput=${(e) => go({ ...(at.page === "network" ? { page: "addresses" } : { page: at.page, router: at.router, type: at.type, topic: at.topic, problems: at.problems }), filter: e.target.value || undefined })} />
      <button class="plain" title="Keyboard shortcuts (?)" aria-label="keyboard shortcuts" onclick=${() => setHelp(true)}>?</button>
      <button class="plain" title="Switch theme (t)" aria-label=${`theme: ${theme}`} onclick=${nextTheme}>${{ auto: "◐", dark: "●", light: "○" }[theme]}</button>
      ${session.user && html`<button class="plain" title=${session.mayChange ? "" : "Read-only access"} onclick=${() => api.logout().then(whoAmI)}>Log out ${session.user}</button>`}
    </header>
    ${error && html`<p class="lost" role="status">${error} Showing data from ${new Date(network.time * 1000).toLocaleTimeString()}.</p>`}
    <main><${Heading} title=${[at.queue ?? at.address ?? at.topic, pageTitle].filter(Boolean).join(" - ")} router=${network.self} /><${Page} store=${store} at=${at} go=${go} Table=${Table} /></main>
    ${help && html`<dialog ref=${(d) => d && !d.open && d.showModal()} onclose=${() => setHelp(false)} onclick=${() => setHelp(false)}><h2>Keyboard shortcuts</h2><dl>
      ${pages.map(([, title], i) => html`<dt><kbd>${pageKeys[i]}</kbd></dt><dd>${title}</dd>`)}
      <dt><kbd>/</kbd></dt><dd>Filter</dd><dt><kbd>t</kbd></dt><dd>Switch theme</dd><dt><kbd>↑</kbd> <kbd>↓</kbd></dt><dd>Move between rows or nodes</dd>
      <dt><kbd>Esc</kbd></dt><dd>Close</dd></dl><button onclick=${() => setHelp(false)}>Close</button></dialog>`}`;
}

render(html`<${App} />`, document.getElementById("app"));
whoAmI();
