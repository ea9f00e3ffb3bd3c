// The entry point: routes the URL to a view, connects the event stream, and shows the health banner.
//
// A view is `{title, elements, query, show(look), hear(event, data, id), lose()}`. `query` holds the stream's parameters, `show`
// gets each cluster update, `hear` all other events, and `lose` each disconnect. A view that changes its query dispatches `reconnect`.

import { accessView } from "./access.js";
import { clusterView } from "./cluster.js";
import { endToken, follow, json, logIn, token } from "./connection.js";
import { keepDraft, permit, resumeDraft } from "./dialog.js";
import { clock, counted, duration, h, patch, sentence, sum } from "./dom.js";
import { groupView } from "./group.js";
import { forget, remember } from "./history.js";
import { keysView } from "./keys.js";
import { announceLogout, onLogoutElsewhere } from "./logout.js";
import { schemasView } from "./schemas.js";
import { beginSignOn, finishSignOn } from "./sign-on.js";
import { topicView } from "./topic.js";
import { transactionsView } from "./transactions.js";

const VIEWS = new Map(Object.entries({ topics: topicView, groups: groupView, keys: keysView, schemas: schemasView, transactions: transactionsView, access: accessView }));
/** The delay before reading records again after a transient error. */
const REREAD_MS = 3000;

const [main, healthBanner, source, user, login, loginNote] = ["main", "#health", "#source", "#user", "#login", "#login-note"].map((selector) =>
  document.querySelector(selector),
);
let view, look, hangUp, reread, place, heardAt;

const closeDialog = () => document.querySelector("dialog")?.close();

function route() {
  closeDialog();
  const [, kind = "", name = "", query] = location.hash.match(/^#\/([^/?]*)\/?([^?]*)\??(.*)/) ?? [];
  const focused = main.contains(document.activeElement) && document.activeElement;
  const before = view?.title;
  permit({});
  view = (VIEWS.get(kind) ?? clusterView)(new URLSearchParams(`name=${name}`).get("name"), Object.fromEntries(new URLSearchParams(query)));
  main.replaceChildren(...view.elements);
  if (before && before !== view.title) scrollTo(0, 0);
  if (focused) ((focused.name && main.querySelector(`[name=${focused.name}]`)) || main).focus({ preventScroll: true });
  const tabs = [...document.querySelectorAll("nav a")];
  const current = tabs.find((tab) => tab.hash === `#/${kind}`) ?? tabs[0];
  for (const tab of tabs) tab.ariaCurrent = tab === current ? "page" : null;
  if (look) view.show({ ...look, partitions: [], may: {} });
  connect();
}

/** A hidden tab closes its stream. A search resumes afterwards, and a plain list skips to the newest records. */
function connect({ type } = {}) {
  place = hangUp?.() ?? place;
  if (type !== "visibilitychange" || !(view?.query?.where || view?.query?.key)) place = undefined;
  clearTimeout(reread);
  hangUp = document.hidden || !view ? null : follow(new URLSearchParams(view.query), hear, disconnected, place);
}

/** The last update stays on display, and a view that is opened later gets it too. */
function disconnected(error) {
  if (look) look.is_lost = true;
  view?.lose?.();
  lose(error);
}

function hear(event, data, id) {
  if (event === "unread" && data.status >= 429 && data.status !== 500) reread = setTimeout(connect, REREAD_MS);
  if (event !== "cluster") return view.hear?.(event, data, id);
  if (token.hasExpired(data.time_ms)) return askWho("Your login has expired.");
  if (look?.cluster !== data.cluster || look?.user !== data.user) forget();
  if (main.hidden) login.hidden = true;
  [look, heardAt] = [data, performance.now()];
  remember(look);
  main.hidden = false;
  markAge(look.stale_ms);
  patch(source, `cluster ${look.cluster.slice(0, 8)}, as node ${look.node} sees it`);
  document.body.classList.toggle("read-only", !!look.read_only);
  patch(document.querySelector("footer"), look.read_only && sentence(`This page is read-only: ${look.read_only}.`));
  user.hidden = !look.has_rights && !token.get();
  user.disabled = !!look.user && !token.get();
  patch(user, user.disabled ? look.user : look.user ? `Log out ${look.user}` : "Log in");
  judge();
  permit(look.may);
  view.show(look);
  resumeDraft(look.user);
}

/** Labels every card with the age of its figures. Without one, they are current. */
function markAge(ms) {
  main.classList.toggle("old", ms != null);
  main.style.setProperty("--age", ms == null ? "" : JSON.stringify(`at least ${duration(Math.max(1, Math.floor(ms / 1000)) * 1000)} old`));
}

/** Links to the same view on the other nodes. */
function otherPages() {
  const others = (look?.nodes ?? []).filter((node) => node.id !== look.node);
  const pageOf = ({ id, address }) => h("a", { href: `${location.protocol}//${address}/${location.hash}` }, `node ${id} at ${address}`);
  return others.length ? [["the rest of the cluster may still be available", ["Try ", others.map(pageOf)]]] : [];
}

/** `lines` are `[problem, advice]`. */
function tell(tone, headline, aside, lines = []) {
  healthBanner.className = tone;
  patch(healthBanner, h("h2", headline), h("span.dim", aside), h("ul", lines.map(([what, advice]) => h("li", h("b", what), h("span.dim", advice)))));
  document.title = `${tone === "well" ? "" : `! ${headline} · `}${view.title} · Balsa`;
}

function judge() {
  const { problems, notes, nodes, topics, is_whole: isWhole } = look;
  const up = nodes.filter((node) => node.state === "up").length;
  const unled = sum(topics.map((topic) => topic.leaders.filter((node) => !node).length)) - look.starting;
  // A problem without advice has it after its first colon or semicolon.
  const halves = ({ text, advice }) => (advice ? [text, advice] : text.match(/^(.*?)[:;] (.*)$/s)?.slice(1) ?? [text, ""]);
  const lines = problems.map((problem) => halves(problem).map(sentence));
  const aside = `${up} of ${counted(nodes.length, "node")} up${isWhole ? "" : ". Your permissions limit this view"}`;
  const noted = notes.map((note) => [h("span.dim", "note"), sentence(note)]);
  if (look.stale_ms != null) {
    // The problems that may follow from its own isolation all have the same advice.
    const { advice } = problems.find((problem) => problem.kind === "node_in_minority");
    const own = lines.filter((_, place) => problems[place].advice !== advice);
    const reached = `It reaches ${up} of ${counted(nodes.length, "node")}, including itself. Figures are from ${clock(look.time_ms - look.stale_ms)} UTC or earlier`;
    tell("grave", `Node ${look.node} has no majority, and may be the one that is cut off`, reached, [...otherPages(), ...own, ...noted]);
  } else if (unled) tell("grave", `No leader for ${counted(unled, "partition")}`, aside, [...lines, ...noted]);
  else if (problems.some((problem) => problem.is_grave)) tell("grave", "The cluster needs attention now", aside, [...lines, ...noted]);
  else if (problems.length) tell("warn", "The cluster is available, but degraded", aside, [...lines, ...noted]);
  else tell("well", isWhole ? "All is well" : "No problems visible", aside, noted);
}

function lose(error) {
  if (error.status === 401) return askWho(token.get() || look ? error.message : "");
  markAge(look ? performance.now() - heardAt + (look.stale_ms ?? 0) : 0);
  const headline = `${look ? `Node ${look.node}` : "The node"}, which serves this page, ${error.status ? "refused the request" : "is not responding"}`;
  tell("grave", headline, look ? `Last updated at ${clock(look.time_ms)} UTC` : "", [
    [error.status ? error.message : "the node has stopped, is hanging, or is unreachable from this browser", "Retrying every second."],
    ...otherPages(),
  ]);
}

/** Clears the previous user's data and shows the login form. */
function askWho(why) {
  token.forget();
  keepDraft(look?.user);
  hangUp?.();
  clearTimeout(reread);
  forget();
  look = view = hangUp = place = null;
  closeDialog();
  for (const element of [main, healthBanner, source]) element.replaceChildren();
  main.hidden = user.hidden = true;
  document.title = "Log in · Balsa";
  openLogin(why);
}

function openLogin(why) {
  loginNote.className = why ? "grave" : "dim";
  patch(loginNote, why || "Your permissions determine what you can see.");
  login.hidden = false;
  login.elements[login.elements.user.value ? "password" : "user"].focus();
  if (location.protocol === "https:") json("sign-on").then(offerSignOn, () => {});
}

function offerSignOn(issuers) {
  const button = (issuer) => Object.assign(h("button.primary", { type: "button" }, `Log in with ${issuer.name}`), { onclick: () => beginSignOn(issuer) });
  login.querySelector("#sign-on").replaceChildren(...issuers.map(button));
}

login.onsubmit = async (event) => {
  event.preventDefault();
  const { user, password } = Object.fromEntries(new FormData(login));
  login.elements.password.value = "";
  if (location.protocol !== "https:") return openLogin("Passwords are only sent over TLS. Open this page with https.");
  try {
    await logIn(user, password);
    login.hidden = true;
    route();
  } catch (error) {
    openLogin(error.message);
  }
};

/** Clears the screen first, because the node may not respond. */
async function logOut() {
  const ended = token.get();
  askWho("");
  sessionStorage.clear();
  login.reset();
  try {
    await endToken(ended);
  } catch (error) {
    if (!login.hidden) openLogin(`This browser has forgotten your token, but the cluster still accepts it: ${error.message}`);
  }
}

user.onclick = () => {
  if (!look.user) return openLogin();
  announceLogout();
  logOut();
};
onLogoutElsewhere(() => token.get() && logOut());
addEventListener("login-ended", ({ detail }) => askWho(detail.message));

document.onkeydown = (event) => {
  const field = main.querySelector("input");
  if (event.key !== "/" || event.target.closest("input, dialog") || !field) return;
  event.preventDefault();
  field.focus();
};

document.onvisibilitychange = connect;
addEventListener("reconnect", connect);
onhashchange = route;
finishSignOn().then(route, (error) => askWho(error.message));
