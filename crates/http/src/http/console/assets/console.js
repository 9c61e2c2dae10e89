// The console's script: the theme switch, the live charts, and the repeated steps of a search, a tail and an export.
// Pages work without it otherwise. Foreign text enters the document only as text, or as HTML that the server has escaped.
"use strict";

const CHART_INTERVAL_MS = 2000;
const CHART_WINDOW_MS = 300_000;
const CHART_WINDOW_MIN_MS = 30_000;
const TAIL_INTERVAL_MS = 1000;
const TAIL_RECORDS_MAX = 500;
const SEARCH_MATCHES = 50;
const SEARCH_TIME_MS = 20_000;
const EXPORT_CHARACTERS_MAX = 256 << 20;

const byId = (id) => document.getElementById(id);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const number = (value) => value.toLocaleString("en-US", { maximumFractionDigits: value < 10 ? 1 : 0 });

/** Reads or writes a stored value. Browsers may deny storage, and then nothing is remembered. */
function stored(area, key, value) {
  try {
    return value === undefined ? JSON.parse(window[area].getItem(key)) : window[area].setItem(key, JSON.stringify(value));
  } catch {
    return null;
  }
}

/** Resolves once the page is visible, so that a background tab costs the cluster nothing. */
async function visible() {
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

async function request(url, fields) {
  const options = fields ? { method: "POST", body: new URLSearchParams(fields) } : {};
  const response = await fetch(url, options).catch(() => {
    throw new Error("The node did not respond.");
  });
  if (response.ok) return response.json();
  if (response.status === 401) throw Object.assign(new Error("Your session has ended. Reload the page to log in."), { isFinal: true });
  const isText = response.headers.get("content-type")?.startsWith("text/plain");
  const message = isText ? await response.text() : `The node responded with status ${response.status}.`;
  throw Object.assign(new Error(message), { isFinal: response.status < 500 && response.status !== 429 });
}

function setUpTheme(button) {
  button.hidden = false;
  button.addEventListener("click", () => {
    const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
    const theme = (document.documentElement.dataset.theme || system) === "dark" ? "light" : "dark";
    document.documentElement.dataset.theme = theme === system ? "" : theme;
    stored("localStorage", "ottla-theme", document.documentElement.dataset.theme);
  });
}

// Charts

function scaled(value, base, units) {
  const power = Math.min(units.length - 1, Math.max(0, Math.floor(Math.log(value) / Math.log(base))));
  return `${number(value / base ** power)}${units[power]}`;
}

const UNITS = {
  bytes: (value) => scaled(value, 1024, [" B/s", " KiB/s", " MiB/s", " GiB/s"]),
  rate: (value) => `${scaled(value, 1000, ["", "k", "M"])}/s`,
  count: (value) => scaled(value, 1000, ["", "k", "M", "G"]),
  micros: (value) => scaled(value, 1000, [" µs", " ms", " s"]),
  seconds: (value) => scaled(value, 60, [" s", " min", " h"]),
};

/** The upper bound of the bucket that holds the 99th percentile, or null without requests. */
function percentile99(buckets) {
  const sorted = [...buckets].sort((a, b) => a[0] - b[0]);
  let above = sorted.reduce((sum, [, count]) => sum + count, 0) * 0.99;
  return above > 0 ? sorted.find(([, count]) => (above -= count) <= 0)[0] : null;
}

/** The cluster's rates between two samples. A broker that restarted in between is left out of them. */
function chartPoint(before, after) {
  const point = { time: Date.now(), bytes_in: 0, bytes_out: 0, records_in: 0, requests: 0, lag_records: 0, lag_seconds: 0 };
  const latencies = { produce_latency: new Map(), fetch_latency: new Map() };
  for (const [id, now] of Object.entries(after)) {
    point.lag_records += now.lag_records;
    point.lag_seconds = Math.max(point.lag_seconds, now.lag_seconds);
    const then = before[id];
    if (!then || now.taken_at <= then.taken_at || now.requests < then.requests) continue;
    for (const key of ["bytes_in", "bytes_out", "records_in", "requests"]) {
      point[key] += (Math.max(0, now[key] - then[key]) * 1000) / (now.taken_at - then.taken_at);
    }
    for (const [key, buckets] of Object.entries(latencies)) {
      const earlier = new Map(then[key]);
      for (const [bound, count] of now[key]) buckets.set(bound, (buckets.get(bound) ?? 0) + count - (earlier.get(bound) ?? 0));
    }
  }
  for (const [key, buckets] of Object.entries(latencies)) point[key] = percentile99(buckets);
  return point;
}

function drawChart(chart, points) {
  const end = points.at(-1).time;
  const span = Math.max(CHART_WINDOW_MIN_MS, end - points[0].time);
  const legends = [...chart.querySelectorAll("[data-series]")];
  // Series of one unit share a scale.
  const peak = (unit) => Math.max(...legends.filter((it) => it.dataset.unit === unit).flatMap((it) => points.map((point) => point[it.dataset.series] ?? 0)));
  legends.forEach((legend, index) => {
    const { series, unit } = legend.dataset;
    const latest = points.at(-1)[series];
    legend.textContent = latest === null ? "–" : UNITS[unit](latest);
    const top = peak(unit) || 1;
    // A missing value or a pause in the sampling breaks the line.
    const runs = [];
    points.forEach((point, at) => {
      if (point[series] === null) return;
      const previous = points[at - 1];
      if (!previous || previous[series] === null || point.time - previous.time > 4 * CHART_INTERVAL_MS) runs.push([]);
      runs.at(-1).push([100 - (100 * (end - point.time)) / span, 100 - (100 * point[series]) / top]);
    });
    const group = chart.querySelector(`g.series-${index}`);
    group.querySelector(".line").setAttribute("d", runs.map((run) => `M${run.join("L")}h0.01`).join(""));
    group.querySelector(".area").setAttribute("d", runs.map((run) => `M${run[0][0]},100L${run.join("L")}V100Z`).join(""));
  });
  const { unit } = legends[0].dataset;
  chart.querySelector(".axis").firstElementChild.textContent = `Last ${UNITS.seconds(span / 1000)}`;
  chart.querySelector(".axis").lastElementChild.textContent = `Peak ${UNITS[unit](peak(unit))}`;
}

async function runCharts(charts) {
  const status = byId("chart-status");
  const report = (text) => Object.assign(status, { textContent: text, hidden: !text });
  const key = `ottla-charts-${charts.dataset.cluster}`;
  let points = stored("sessionStorage", key) ?? [];
  let before = null;
  const draw = () => {
    points = points.filter((point) => point.time > Date.now() - CHART_WINDOW_MS);
    if (points.length) charts.querySelectorAll(".chart").forEach((chart) => drawChart(chart, points));
  };
  draw();
  for (;;) {
    if (document.hidden) before = null;
    await visible();
    const isFirst = !before;
    try {
      const { brokers, warnings } = await request("/console/counters");
      report(warnings.join(" "));
      if (before) points.push(chartPoint(before, brokers));
      before = brokers;
      draw();
      stored("sessionStorage", key, points);
    } catch (error) {
      report(`The charts are not updated. ${error.message}`);
      if (error.isFinal) return;
    }
    await sleep(isFirst && before ? CHART_INTERVAL_MS / 4 : CHART_INTERVAL_MS);
  }
}

// Records

function setUpRecords(root) {
  const [form, list, status, stop, more, exporter] = ["scan", "record-list", "scan-status", "scan-stop", "scan-more", "scan-export"].map(byId);
  const progress = form.querySelector("progress");
  const cursor = form.elements.cursor;
  const total = Number(form.elements.total.value);
  const step = (path, fields) => request(`/console/topic/records/${path}${location.search}`, { csrf: form.elements.csrf.value, ...fields });
  let isStopped = false;

  function show(records, where) {
    list.insertAdjacentHTML(where, records.join(""));
    byId("no-records").hidden = list.childElementCount > 0;
  }

  /** Runs one job at a time, with the progress bar and the stop button. */
  async function run(job) {
    const focused = document.activeElement;
    const setBusy = (isBusy) => {
      progress.hidden = stop.hidden = !isBusy;
      more.disabled = exporter.disabled = isBusy;
    };
    isStopped = false;
    setBusy(true);
    await job().catch((error) => (status.textContent = error.message));
    setBusy(false);
    more.parentElement.hidden = !cursor.value;
    if (document.activeElement === document.body) focused.focus({ preventScroll: true });
  }

  // Later steps do not return to records that were not decoded, so this warning stays.
  let undecoded = [];

  /** Reads until enough records are found, the offsets run out, or the time is up. */
  async function read(wanted) {
    const deadline = Date.now() + SEARCH_TIME_MS;
    while (cursor.value && wanted > 0 && !isStopped && Date.now() < deadline) {
      const result = await step("more", { cursor: cursor.value });
      const isStuck = result.cursor === cursor.value;
      cursor.value = result.cursor;
      wanted -= result.records.length;
      show(result.records, "beforeend");
      progress.value = 1 - result.left / total;
      const read = `Read ${number(total - result.left)} of ${number(total)} offsets; ${number(list.childElementCount)} shown.`;
      if (result.undecoded.length) undecoded = result.undecoded;
      status.textContent = [...new Set([read, ...undecoded, ...result.warnings])].join(" ");
      if (isStuck) await sleep(TAIL_INTERVAL_MS);
    }
  }

  async function download() {
    const parts = [];
    let [fields, count, characters, extent] = [{}, 0, 0, 0];
    while (fields.cursor !== "") {
      const result = await step("export", fields);
      if (isStopped) throw new Error("The export was stopped, and nothing was saved.");
      parts.push(new Blob([result.lines]));
      count += result.count;
      characters += result.lines.length;
      if (characters > EXPORT_CHARACTERS_MAX) {
        throw new Error("The export exceeds 256 MiB, and nothing was saved. Narrow it, or run: ottla consume TOPIC --until-end --json");
      }
      extent ||= result.total;
      progress.value = extent ? 1 - result.left / extent : 1;
      status.textContent = `Exporting: ${number(count)} records so far.`;
      fields = { cursor: result.cursor };
    }
    const href = URL.createObjectURL(new Blob(parts, { type: "application/jsonl" }));
    Object.assign(document.createElement("a"), { href, download: root.dataset.file }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
    status.textContent = `Exported ${number(count)} records.`;
  }

  async function tail() {
    let skipped = 0;
    status.textContent = "Live.";
    Object.assign(stop, { hidden: false, textContent: "Pause" });
    stop.addEventListener("click", () => {
      isStopped = !isStopped;
      stop.textContent = isStopped ? "Resume" : "Pause";
      status.textContent = isStopped ? "Paused." : "Live.";
    });
    for (;;) {
      await sleep(TAIL_INTERVAL_MS);
      await visible();
      if (isStopped) continue;
      try {
        const result = await step("more", { cursor: cursor.value });
        if (isStopped) continue;
        cursor.value = result.cursor;
        skipped += result.left;
        show(result.records, "afterbegin");
        while (list.childElementCount > TAIL_RECORDS_MAX) list.lastElementChild.remove();
        status.textContent = [skipped ? `Live. Skipped ${number(skipped)} offsets to keep up.` : "Live.", ...result.warnings].join(" ");
      } catch (error) {
        status.textContent = error.message;
        if (error.isFinal) return void (stop.hidden = true);
      }
    }
  }

  if (root.dataset.mode === "live") return void tail();
  exporter.hidden = total === 0;
  exporter.addEventListener("click", () => run(download));
  stop.addEventListener("click", () => (isStopped = true));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    run(() => read(SEARCH_MATCHES));
  });
  if (root.dataset.mode === "search") run(() => read(SEARCH_MATCHES - list.childElementCount));
}

/** Shows the start field only for the starts that use it. */
function setUpStart(from, at) {
  const update = () => {
    at.disabled = at.parentElement.hidden = !["offset", "time"].includes(from.value);
    at.labels[0].textContent = from.value === "time" ? "Time (UTC) or age" : "Offset";
    at.placeholder = from.value === "time" ? "2026-01-31 08:00 or 15m" : "0";
  };
  from.addEventListener("change", update);
  update();
}

// The theme is set before the first paint.
document.documentElement.dataset.theme = stored("localStorage", "ottla-theme") ?? "";

document.addEventListener("DOMContentLoaded", () => {
  if (byId("theme")) setUpTheme(byId("theme"));
  if (byId("charts")) runCharts(byId("charts"));
  if (byId("records")) setUpRecords(byId("records"));
  if (byId("field-from") && byId("field-at")) setUpStart(byId("field-from"), byId("field-at"));
});
