// Formats text, counts and times. Times are in milliseconds since 1970, and are shown in the browser's time zone.
"use strict";

const SECOND = 1000,
  MINUTE = 60 * SECOND,
  HOUR = 60 * MINUTE,
  DAY = 24 * HOUR;
const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

// Replaces invisible characters with escapes, so that a name can neither hide nor reverse the text around it.
function printable(text) {
  return text.replace(/[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu, character => {
    const digits = character.codePointAt(0).toString(16);
    if (digits.length <= 2) return `\\x${digits.padStart(2, "0")}`;
    return digits.length <= 4 ? `\\u${digits.padStart(4, "0")}` : `\\U${digits.padStart(8, "0")}`;
  });
}

const formatCount = count => String(count).replace(/\B(?=(\d{3})+$)/g, ",");
const pluralize = (count, noun) => `${formatCount(count)} ${noun}${count === 1 ? "" : "s"}`;
const capitalize = text => text.charAt(0).toUpperCase() + text.slice(1);
const twoDigits = number => String(number).padStart(2, "0");

const compare = (a, b) => (a < b ? -1 : a > b ? 1 : 0); // false sorts before true

// Formats a duration in one unit, rounded down.
function formatDuration(duration) {
  if (duration < MINUTE) return `${Math.max(0, Math.floor(duration / SECOND))} s`;
  if (duration < 2 * HOUR) return `${Math.floor(duration / MINUTE)} min`;
  if (duration < 2 * DAY) return `${Math.floor(duration / HOUR)} h`;
  return `${Math.floor(duration / DAY)} days`;
}

// Something that began at `start` has ended between `end` and `overBy`, which is null if there is no such limit.
const isLengthKnown = (start, end, overBy) =>
  overBy !== null && formatDuration(end - start) === formatDuration(overBy - start);

// Formats what is known of its length, which may be nothing.
function formatLength(start, end, overBy) {
  const isKnown = isLengthKnown(start, end, overBy);
  if (end - start < SECOND) return isKnown ? "less than a second" : "";
  return formatAge(end - start, !isKnown);
}

const formatAge = (duration, isLowerBound) => `${isLowerBound ? "at least " : ""}${formatDuration(duration)}`;

function formatClock(time) {
  const date = new Date(time);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(twoDigits).join(":");
}

function formatDay(time) {
  const date = new Date(time);
  return `${date.getDate()} ${MONTHS[date.getMonth()]}`;
}

const isSameDay = (a, b) => new Date(a).toDateString() === new Date(b).toDateString();

const formatDayAndTime = time => `${formatDay(time)} ${formatClock(time).slice(0, 5)}`;

// Formats a time, with its date unless that is the date of `now`.
const formatMoment = (time, now) => (isSameDay(time, now) ? formatClock(time) : formatDayAndTime(time));

// Formats the two ends of a period. If one needs its date, both get it, so that the end does not seem to come first.
function formatPeriod(from, word, to, now) {
  const format = isSameDay(from, now) ? formatClock : formatDayAndTime;
  return `${format(from)} ${word} ${format(to)}`;
}

// Says when several things began: "at 10:30:00", or "between 10:30:00 and 10:45:00" if there is a `latest` time.
function formatOnset({since, latest}, now) {
  return latest ? `between ${formatPeriod(since, "and", latest, now)}` : `at ${formatMoment(since, now)}`;
}

// Returns the time zone as an offset, such as "UTC+05:30", because abbreviations are ambiguous.
function formatZone(time) {
  const minutes = -new Date(time).getTimezoneOffset(),
    size = Math.abs(minutes);
  return minutes ? `UTC${minutes > 0 ? "+" : "-"}${twoDigits(Math.floor(size / 60))}:${twoDigits(size % 60)}` : "UTC";
}

function formatFullTime(time) {
  const date = new Date(time),
    day = [date.getFullYear(), date.getMonth() + 1, date.getDate()].map(twoDigits).join("-");
  return `${day} ${formatClock(time)} ${formatZone(time)}`;
}

const formatRtt = ms => `${ms.toFixed(ms < 1 ? 2 : ms < 10 ? 1 : 0)} ms`;

// Returns a Map from each key to the items that have it, in their order.
function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) addTo(groups, keyOf(item), item);
  return groups;
}

function addTo(lists, key, item) {
  const list = lists.get(key);
  if (list) list.push(item);
  else lists.set(key, [item]);
}
