
// This file formats texts, numbers and times.

// capitalize changes only a first word that consists of letters. A code, a file or a host name must
// stay as the user has to type it.
const capitalize = (text = '') => text.replace(/^[a-z](?=[a-z]*(?:[ :,;]|$))/, (letter) => letter.toUpperCase());

const asSentence = (text) => text ? capitalize(text) + (/[.!?\u2026]$/.test(text) ? '' : '.') : '';
const formatCount = (n) => n.toLocaleString('en');
const plural = (n, one, many = one + 's') => formatCount(n) + ' ' + (n === 1 ? one : many);
const countStudies = (n) => plural(n, 'study', 'studies');
const megabytes = (bytes) => (bytes / 1e6).toFixed(1);
const sum = (numbers) => numbers.reduce((total, n) => total + n, 0);

// instanceNow is the time of the last status, in milliseconds. Ages are computed from it, because
// the browser's clock may differ from the instance's.
let instanceNow = 0;

function formatDuration(seconds) {
  seconds = Math.max(0, Math.round(seconds));
  for (const [unit, size] of [['days', 86400], ['h', 3600], ['min', 60]]) {
    if (seconds >= 2 * size || size === 60 && seconds >= size) return Math.floor(seconds / size) + ' ' + unit;
  }
  return seconds + ' s';
}

const formatAge = (time) => formatDuration((instanceNow - Date.parse(time)) / 1000) + ' ago';

// Times are shown in the instance's zone, because its sentences and its commands use that one.
let instanceZone = {name: 'UTC', offset_seconds: 0};

const formatInZone = (time, parts) => new Date(+new Date(time) + 1000 * instanceZone.offset_seconds).toLocaleString('en-GB', {...parts, timeZone: 'UTC'});
const formatClock = (time) => formatInZone(time, {timeStyle: 'short'});
const formatDay = (time) => formatInZone(time, {day: 'numeric', month: 'short'});

// formatTime returns the time of day and its zone, with the date unless it is today.
function formatTime(time, timeStyle = 'short') {
  return (formatDay(time) === formatDay(instanceNow) ? '' : formatDay(time) + ' ') + formatInZone(time, {timeStyle}) + ' ' + instanceZone.name;
}

const maxNamesShown = 5;

// listNames joins the first few names, and adds how many are left out.
function listNames(names) {
  return names.slice(0, maxNamesShown).join(', ') + (names.length > maxNamesShown ? ' and ' + (names.length - maxNamesShown) + ' more' : '');
}
