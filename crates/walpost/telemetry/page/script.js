// @ts-check
// Displays /status.json. Text enters the document only as text nodes, through `element`.

/**
 * The types of report.rs.
 * @typedef {"ok" | "info" | "warning" | "error"} Level
 * @typedef {{lag_seconds: ?number, retained_wal_bytes: ?number, pending_events: ?number}} Gauges
 * @typedef {{age_seconds: number, events_per_second: number, gauges: Gauges}} Point
 * @typedef {{text?: string, walpost?: string, shell?: string, sql?: string}} Part
 * @typedef {{label: string, text: Part[]}} Line
 * @typedef {{level: Level, codes: string[], title: string, message: ?string, next_step: string,
 *   runbook: string, lines: Line[]}} Problem
 * @typedef {{name: string, events: number, events_per_second: number, bytes_per_second: number, waiting: ?string}} Topic
 * @typedef {{id: number, state: string, age_seconds: ?number, destination: ?string, key: ?string,
 *   reason: ?string, state_name: string, leaves_by_itself: boolean}} FailedRow
 * @typedef {{relay: string, database: string, slot: ?string, topics: Topic[], topic_count: number,
 *   failed_rows: ?{rows: FailedRow[], error: ?string}}} Details
 * @typedef {{version: string, mode: "wal" | "poll", uptime_seconds: number, state: string, level: Level,
 *   summary: string, problems: Problem[], circuit_breaker: string, delivered_events: number,
 *   failed: Line[], overview: Line[], waiting_events: ?number,
 *   oldest_pending_seconds: ?number, gauges: Gauges, history: Point[], details: ?Details,
 *   dead_letters: {open: ?number, parked_keys: ?number, retrying: ?number}}} StatusReport
 * @typedef {Node | string | null} Child
 */

const INTERVAL_MS = 2000;
const TIMEOUT_MS = 4000;
const UNKNOWN = "–";
const HIDDEN = "Names and messages are hidden. To see them, set `http.token`.";
const CONTROL_CHARACTERS = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** Makes control characters visible, so that they cannot reorder or hide text. @param {string} text */
const printable = (text) =>
  text.replace(CONTROL_CHARACTERS, (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** @param {string} tag @param {string} className @param {...Child} children */
function element(tag, className, ...children) {
  const node = document.createElement(tag);
  node.className = className;
  for (const child of children) {
    if (child !== null) node.append(typeof child === "string" ? printable(child) : child);
  }
  return node;
}

/** Formats our own text, in which backticks enclose code. @param {string} text */
const prose = (text) => text.split("`").map((part, index) => (index % 2 ? element("code", "", part) : part));

/** @param {string} text */
const note = (text) => element("p", "muted", ...prose(text));

/** @param {Part} part */
function linePart(part) {
  if (part.text !== undefined) return part.text;
  return element("code", "", part.shell ?? part.sql ?? `walpost ${part.walpost}`);
}

/** Formats the lines that `walpost status` prints too. @param {Line[]} lines */
const labelled = (lines) =>
  lines.flatMap(({ label, text }) => [
    element("dt", "", label),
    element("dd", label === "hint" ? "hint" : "", ...text.map(linePart)),
  ]);

/**
 * Replaces an element's children. Unchanged nodes stay, so that a refresh does not clear the reader's selection.
 * @param {Node} parent @param {Node[]} children
 */
function update(parent, children) {
  while (parent.childNodes.length > children.length) parent.lastChild?.remove();
  children.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.appendChild(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) update(old, [...child.childNodes]);
    else old.replaceWith(child);
  });
}

/** @param {number} value */
const count = (value) => value.toLocaleString("en-US", { maximumFractionDigits: value < 10 ? 1 : 0 });

/** @param {number} value */
function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${count(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {number} seconds */
function duration(seconds) {
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  if (seconds < 120) return `${count(seconds)} s`;
  if (seconds < 7200) return `${count(seconds / 60)} min`;
  return seconds < 172800 ? `${count(seconds / 3600)} h` : `${count(seconds / 86400)} days`;
}

/** @param {?number} value @param {(value: number) => string} format */
const known = (value, format) => (value === null ? UNKNOWN : format(value));

/** @param {string} tag @param {Record<string, string>} attributes */
function svgElement(tag, attributes) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  Object.entries(attributes).forEach(([name, value]) => node.setAttribute(name, value));
  return node;
}

/**
 * @typedef {object} Chart
 * @property {string} name The CSS class.
 * @property {string} title
 * @property {(point: Point) => ?number} read
 * @property {(value: number) => string} format
 * @property {number} floor The lowest top of the scale, so that noise does not look like a spike.
 * @property {string} [unit]
 */

/** Rounds up to a value that reads well as the top of a scale. @param {number} value @param {Chart} chart */
function ceiling(value, chart) {
  const unit = chart.format === bytes ? 1024 ** Math.floor(Math.log2(value) / 10) : 1;
  const step = unit * 10 ** Math.floor(Math.log10(value / unit));
  return Math.ceil(value / step) * step;
}

/** @param {Chart} chart @param {Point[]} history */
function chartCard(chart, history) {
  const values = history.map(chart.read);
  const top = ceiling(Math.max(chart.floor, ...values.map((value) => value ?? 0)), chart);
  const newest = history.at(-1)?.age_seconds ?? 0;
  const span = Math.max(60, (history[0]?.age_seconds ?? 0) - newest);
  /** Each run of known values is one curve. @type {[string, string][][]} */
  const runs = [[]];
  history.forEach((point, index) => {
    const value = values[index] ?? null;
    const x = (100 - (100 * (point.age_seconds - newest)) / span).toFixed(2);
    if (value === null) runs.push([]);
    else runs.at(-1)?.push([x, (100 - (100 * value) / top).toFixed(2)]);
  });
  const curves = runs.filter((run) => run.length > 0);
  const label = `${chart.title} in the last ${duration(span)}`;
  const svg = svgElement("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img" });
  svg.setAttribute("aria-label", label);
  const areas = curves.map((run) => `M${run[0]?.[0]},100L${run.join("L")}V100Z`);
  svg.append(
    svgElement("path", { class: "grid", d: "M0,0H100M0,50H100M0,100H100" }),
    svgElement("path", { class: "area", d: areas.join("") }),
    svgElement("path", { class: "curve", d: curves.map((run) => `M${run.join("L")}h0`).join("") }),
  );
  return element(
    "section",
    `card ${chart.name}`,
    element("h2", "", chart.title),
    element("div", "value", known(values.at(-1) ?? null, chart.format), element("small", "", chart.unit ?? "")),
    element("div", "scale top", chart.format(top)),
    svg,
    element("div", "scale", element("span", "", `${duration(span)} ago`), element("span", "", "now")),
  );
}

/** @param {StatusReport} report */
function charts(report) {
  /** @type {Chart[]} */
  const all = [
    {
      name: "throughput", title: "Throughput", format: count, floor: 10, unit: "events/s",
      read: (point) => point.events_per_second,
    },
    { name: "lag", title: "Lag", format: duration, floor: 0.2, read: (point) => point.gauges.lag_seconds },
    report.mode === "poll"
      ? { name: "backlog", title: "Pending events", format: count, floor: 10, read: (p) => p.gauges.pending_events }
      : {
          name: "backlog", title: "Retained WAL", format: bytes, floor: 2 ** 20,
          read: (point) => point.gauges.retained_wal_bytes,
        },
  ];
  return all.map((chart) => chartCard(chart, report.history));
}

/** @param {StatusReport} report */
function totals(report) {
  /** @param {string} title @param {string} value */
  const total = (title, value) => element("div", "", element("dt", "", title), element("dd", "", value));
  return [
    total("Published since start", count(report.delivered_events)),
    total("Waiting events", known(report.waiting_events, count)),
  ];
}

/** @param {Problem} problem */
function problemCard(problem) {
  const manual = `walpost man --read ${problem.runbook.replace("docs/", "").replace(".md", "")}`;
  const lines = [...problem.lines, { label: "manual", text: [{ shell: manual }] }];
  return element(
    "section",
    `card problem ${problem.level}`,
    element("h2", "", element("span", "", ...prose(problem.title))),
    element("dl", "lines", ...labelled(lines)),
  );
}

/** @param {?Details} details */
function topics(details) {
  if (!details) return [note(HIDDEN)];
  if (details.topics.length === 0) return [note("No events since the relay started.")];
  const busiest = Math.max(1, ...details.topics.map((topic) => topic.events_per_second));
  const rows = details.topics.map((topic) => {
    const bar = element("div", "bar");
    bar.style.width = `${(100 * topic.events_per_second) / busiest}%`;
    const numbers = [count(topic.events_per_second), `${bytes(topic.bytes_per_second)}/s`, count(topic.events)];
    const name = element("td", "", topic.name, topic.waiting ? note(topic.waiting) : bar);
    return element("tr", "", name, ...numbers.map((text) => element("td", "", text)));
  });
  const head = element("tr", "", ...["Name", "Read/s", "Data", "Total read"].map((text) => element("th", "", text)));
  const table = element("table", "", element("thead", "", head), element("tbody", "", ...rows));
  const more = details.topic_count - rows.length;
  return more > 0 ? [table, note(`And ${count(more)} more.`)] : [table];
}

/** @param {FailedRow} row */
function failedRow(row) {
  const facts = [
    row.state_name,
    row.destination,
    row.key === null ? null : `key ${row.key}`,
    row.age_seconds === null ? null : `${duration(Math.max(1, row.age_seconds))} ago`,
  ];
  const heading = element("span", "muted", facts.filter((fact) => fact !== null).join(" · "));
  return element("div", "failed", element("b", "", `#${row.id}`), heading, element("p", "", row.reason));
}

/** Returns the card of the events that need a decision, if there are any. @param {StatusReport} report */
function failedEvents({ failed, details }) {
  if (failed.length === 0) return [];
  const listing = details?.failed_rows;
  const rows = listing?.rows.filter((row) => !row.leaves_by_itself) ?? [];
  const list = listing
    ? element("div", "rows", listing.error && element("p", "", listing.error), ...rows.map(failedRow))
    : note(details ? "Loading…" : HIDDEN);
  const heading = element("h2", "", "Events need a decision");
  return [element("section", "card problem warning", heading, element("dl", "lines", ...labelled(failed)), list)];
}

/** @param {Level} level @param {string} summary @param {string} detail */
function showState(level, summary, detail) {
  byId("state").className = `card state ${level}`;
  update(byId("summary"), [new Text(summary)]);
  update(byId("detail"), [element("span", "", ...prose(detail))]);
  document.title = `${summary} · walpost`;
}

/** @param {StatusReport} report */
function showReport(report) {
  const { details } = report;
  const uptime = duration(Math.max(1, report.uptime_seconds));
  const summary = report.summary.charAt(0).toUpperCase() + report.summary.slice(1);
  showState(report.level, summary, `Up ${uptime} · version ${report.version}`);
  update(byId("identity"), details ? [element("span", "", `database ${details.database}`)] : []);
  update(byId("overview"), labelled(report.overview));
  /** @param {Level} level */
  const cards = (level) => report.problems.filter((problem) => problem.level === level).map(problemCard);
  update(byId("problems"), [...cards("error"), ...failedEvents(report), ...cards("warning")]);
  update(byId("notes"), cards("info"));
  update(byId("charts"), charts(report));
  update(byId("totals"), totals(report));
  update(byId("topics"), topics(details));
  byId("data").classList.remove("stale");
  byId("data").hidden = false;
  byId("login").hidden = true;
}

/** @param {boolean} wasRejected */
function showLogin(wasRejected) {
  showState(wasRejected ? "error" : "info", wasRejected ? "The token is wrong" : "Enter the token", "");
  update(byId("problems"), []);
  update(byId("overview"), []);
  byId("data").hidden = true;
  byId("login").hidden = false;
  byId("token").focus();
}

/** @param {?Date} lastResponse */
function showUnreachable(lastResponse) {
  const since = lastResponse ? `The data below is from ${lastResponse.toLocaleString()}. ` : "";
  showState("error", "The relay does not respond", `${since}Retrying. Check the process, or run \`walpost status\`.`);
  update(byId("problems"), []);
  update(byId("overview"), []);
  byId("data").classList.add("stale");
  byId("login").hidden = true;
}

/** Browsers that block storage throw on any access. The token then lasts only until a reload. */
function tabStorage() {
  try {
    return globalThis.sessionStorage;
  } catch {
    return null;
  }
}

/** Returns the token that the user submits. @returns {Promise<string>} */
function submittedToken() {
  const input = /** @type {HTMLInputElement} */ (byId("token"));
  return new Promise((resolve) => {
    byId("login").onsubmit = (event) => {
      event.preventDefault();
      resolve(input.value.trim());
      input.value = "";
    };
  });
}

let token = tabStorage()?.getItem("token") ?? null;
/** @type {?Date} */
let lastResponse = null;
for (;;) {
  try {
    // The URL is relative, so that the page also works under a proxy's path prefix.
    const response = await fetch("status.json", {
      headers: token === null ? {} : { Authorization: `Bearer ${token}` },
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    if (response.status === 401) {
      showLogin(token !== null);
      token = await submittedToken();
      tabStorage()?.setItem("token", token);
      continue;
    }
    if (!response.ok) throw new Error(`HTTP status ${response.status}`);
    showReport(await response.json());
    lastResponse = new Date();
  } catch (error) {
    console.error(error);
    showUnreachable(lastResponse);
  }
  await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS));
  // A background tab makes no requests, so that it does not keep the relay reading its DLQ.
  if (document.hidden) await new Promise((resolve) => addEventListener("visibilitychange", resolve, { once: true }));
}
