// Polls the server, and decides whether the data is still current.
//
// Data counts as current only for a short time after it was requested. That one rule covers every way in which updates
// can stop without an error: a request that hangs, a throttled tab, a computer that sleeps. The browser's clock is used
// only for durations, because it may differ from the server's.
"use strict";

const POLL_MS = 2 * SECOND;
const POLL_HIDDEN_MS = 4 * SECOND; // a hidden tab still shows the state in its title and icon
const CURRENT_MS = 8 * SECOND;
const REQUEST_MS = 12 * SECOND; // longer than the server waits for the daemon, so that its error arrives
const ERROR_LENGTH_MAX = 300;

const connection = {
  serverTime: 0, // the time of the latest data, on the server's clock
  // When that data was requested. The first data came with the page.
  requested: {monotonic: 0, wall: Date.now() - performance.now()},
  failure: null, // {reason, advice} if the latest request failed
  isPolling: false,
  timer: 0,
};

// Returns the age of the data. The monotonic clock may stop during sleep, and the wall clock may be set back.
function dataAge() {
  return Math.max(performance.now() - connection.requested.monotonic, Date.now() - connection.requested.wall);
}

// Returns null if the state of the cluster is known, and otherwise {reason, advice, since, now, isStale}. `isStale` is
// false if the data is current, but the daemon itself does not know the state.
function currentDoubt(cluster) {
  const {serverTime, failure} = connection,
    age = dataAge();
  const own = cluster?.doubt,
    since = own ? own.since : serverTime;
  if (!cluster || (cluster.live && (failure || age > CURRENT_MS))) {
    const silence = {
      reason: "No update has arrived. The daemon, the tunnel or this computer is stalled, or was asleep.",
    };
    return {...(failure ?? silence), since, now: serverTime + age, isStale: true};
  }
  return own
    ? {reason: `This node cannot see the cluster: ${printable(own.reason)}.`, since, now: cluster.now, isStale: false}
    : null;
}

function daemonFailure(error) {
  const text = printable(error.trim().slice(0, ERROR_LENGTH_MAX)).replace(/\.$/, "");
  return {reason: `There is no data from the daemon: ${text}.`};
}

// Returns {data} or {failure}.
async function requestData() {
  let response;
  try {
    // @ts-ignore: Debian 12's TypeScript does not know AbortSignal.timeout.
    response = await fetch("/data", {cache: "no-store", signal: AbortSignal.timeout(REQUEST_MS)});
    if (response.ok) return {data: await response.json()};
    if (response.status === 503) return {failure: daemonFailure(await response.text())};
  } catch (error) {
    if (error.name === "TimeoutError" || error.name === "AbortError") {
      return {failure: {reason: "The server does not respond. The daemon, the server or the tunnel is stalled."}};
    }
    if (!response) {
      const advice = [
        {text: "If it has exited, open the URL that this command prints:"},
        {text: "gossipctl web", command: true},
      ];
      return {failure: {reason: "The server cannot be reached. It has exited, or the tunnel is closed.", advice}};
    }
  }
  if (response.status === 403) {
    return {failure: {reason: "The server has rejected this page's key. Open the URL that gossipctl web printed."}};
  }
  return {failure: {reason: `The server has sent something other than data, with the HTTP status ${response.status}.`}};
}

async function poll() {
  if (connection.isPolling) return;
  clearTimeout(connection.timer);
  connection.isPolling = true;
  const requested = {monotonic: performance.now(), wall: Date.now()};
  const {data, failure = null} = await requestData();
  connection.isPolling = false;
  connection.timer = setTimeout(poll, document.hidden ? POLL_HIDDEN_MS : POLL_MS);
  connection.failure = failure;
  const hadData = latest !== null;
  if (data) {
    try {
      accept(data);
      connection.requested = requested;
    } catch (error) {
      connection.failure = {reason: "The page cannot read the server's data. Reload it."};
      reportError(error);
    }
  }
  if (hadData) draw();
  else showViewOfUrl(latest); // only data shows whether its member and its trouble exist
}

function startPolling() {
  connection.timer = setTimeout(poll, POLL_MS);
  setInterval(drawIfInDoubt, SECOND);
  const wake = () => {
    drawIfInDoubt();
    poll();
  };
  document.addEventListener("visibilitychange", wake);
  document.addEventListener("resume", wake);
  addEventListener("online", wake);
  addEventListener("focus", drawIfInDoubt);
  // A tab that the browser freezes runs no timers, and would keep its title and icon.
  document.addEventListener("freeze", () => {
    connection.failure = {reason: "The browser has suspended this tab."};
    draw();
  });
}
