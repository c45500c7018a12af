'use strict';

// Renders the data of the admin routes, and refreshes it every few seconds while the page is
// visible. All external data is inserted as plain text, through setText().

const pollIntervalMs = 5000;
const requestTimeoutMs = 15000; // A POST may take four times as long.
const maxFailuresShown = 20;

const byId = (name) => document.getElementById(name);

// The URL of the page without any user name and password, which fetch refuses.
const pageURL = location.origin + location.pathname;
const token = new URLSearchParams(location.search).get('token');

// callRoute calls an admin route and returns its JSON, even if the status is an error.
async function callRoute(path, method) {
  const headers = {'Orthanc-Oauth-Page': '1'}; // A page from another origin cannot send this.
  if (token) headers.token = token; // Orthanc's authorization plugin reads this header.
  if (method) headers['Content-Type'] = 'application/json';
  const controller = new AbortController();
  const timer = setTimeout(() => controller.abort(), method ? 4 * requestTimeoutMs : requestTimeoutMs);
  try {
    const response = await fetch(new URL('../' + path, pageURL), {method: method || 'GET', headers, signal: controller.signal});
    if (response.status === 401 || response.status === 403 && !method) throw new AccessDenied();
    return await response.json();
  } finally {
    clearTimeout(timer);
  }
}

class AccessDenied extends Error {}

const maxTextLength = 600;

// sanitize truncates a text, and replaces control characters, invisible characters and
// bidirectional overrides.
function sanitize(text) {
  text = String(text);
  if (text.length > maxTextLength) text = text.slice(0, maxTextLength) + '\u2026';
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, '\ufffd');
}

// setText sets the text of an element. It skips an unchanged text, which a screen reader would
// announce again.
function setText(element, text) {
  text = text === undefined || text === null ? '' : sanitize(text);
  if (element.textContent !== text) element.textContent = text;
}

// fillRow sets the texts of a table row, by the data-is attributes of its elements.
function fillRow(row, texts) {
  for (const name in texts) setText(row.querySelector('[data-is="' + name + '"]'), texts[name]);
}

// updateTable makes a table show the given items. It reuses existing rows, so that the focus and
// the selection are preserved.
function updateTable(name, template, items, key, showRow) {
  const section = byId(name), body = section.querySelector('tbody');
  const focused = document.activeElement;
  const old = new Map(Array.from(body.children, (row) => [row.key, row]));
  items.forEach((item, i) => {
    const k = key(item);
    let row = old.get(k);
    old.delete(k);
    if (!row) {
      row = byId(template).content.firstElementChild.cloneNode(true);
      row.key = k;
    }
    if (body.children[i] !== row) body.insertBefore(row, body.children[i] || null);
    showRow(row, item);
  });
  for (const row of old.values()) row.remove();
  if (focused !== document.activeElement && focused.isConnected) focused.focus({preventScroll: true});
  section.hidden = items.length === 0;
}

function formatDuration(seconds) {
  seconds = Math.max(0, Math.round(seconds));
  for (const [unit, size] of [['d', 86400], ['h', 3600], ['min', 60]]) {
    if (seconds >= 2 * size || size === 60 && seconds >= size) return Math.floor(seconds / size) + ' ' + unit;
  }
  return seconds + ' s';
}

const capitalize = (text) => text ? text[0].toUpperCase() + text.slice(1) : '';
const asSentence = (text) => text ? capitalize(text) + (/[.!?]$/.test(text) ? '' : '.') : '';
const formatCount = (n) => n.toLocaleString('en');
const plural = (n, noun) => formatCount(n) + ' ' + noun + (n === 1 ? '' : 's');
const megabytes = (bytes) => (bytes / 1e6).toFixed(1);

// adviceShown holds the advice that already appears higher on the page.
let adviceShown = [];

// adviceIfNew returns the advice, or "" if advice that starts with it has already been shown.
function adviceIfNew(advice = '') {
  if (adviceShown.some((given) => given.startsWith(advice))) return '';
  adviceShown.push(advice);
  return advice;
}

function showSending(sending) {
  adviceShown = [];
  byId('sending').dataset.state = sending.state;
  setText(byId('sentence'), sending.text);
  setText(byId('do'), asSentence(adviceIfNew(sending.do)));
  setText(byId('words'), sending.words);
  document.title = ({yes: '\u2713 ', unknown: ''}[sending.state] ?? '\u2717 ') + 'orthanc-oauth';
}

// showUnsent offers to resend the transfers that have failed.
function showUnsent(waiting) {
  byId('unsent').hidden = !waiting;
  setText(byId('waiting'), plural(waiting || 0, 'transfer') + (waiting === 1 ? ' has' : ' have') + ' not arrived.');
}

function showAbout(status, version) {
  const backend = status.backend;
  byId('leave').hidden = !status.session;
  setText(byId('about'), [
    version,
    backend.name + (backend.state === 'ok' ? '' : ': ' + backend.state),
    plural(status.members, 'instance'),
    'up ' + formatDuration(status.uptime_seconds),
  ].join(' \u00b7 '));
}

// showWarnings shows the warnings that are not in the server table. It also names other instances
// that have problems, because their table is further down.
function showWarnings(reasons, members) {
  const warnings = (reasons || []).slice();
  const others = members.filter((m) => !m.self && stateRank[m.sending] < 2).map((m) => m.name);
  if (others.length) warnings.unshift('Other instances in trouble: ' + others.join(', '));
  const list = byId('warnings');
  while (list.children.length > warnings.length) list.lastChild.remove();
  while (list.children.length < warnings.length) list.append(document.createElement('li'));
  warnings.forEach((reason, i) => setText(list.children[i], capitalize(reason)));
  list.hidden = warnings.length === 0;
}

// The labels and the sort order of the sending states of servers and instances.
const stateLabels = {yes: 'Sending', at_risk: 'Sending for now', partly: 'Not sending to some servers', no: 'Not sending', unknown: 'Nothing sent yet'};
const stateRank = {no: 0, partly: 0, at_risk: 1, unknown: 2, yes: 2};

function serverState(server) {
  if (server.trouble) return server.trouble.still_works ? 'at_risk' : 'no';
  return server.last_sent ? 'yes' : 'unknown';
}

function showServer(row, s, now, common) {
  const ago = (time) => formatDuration((now - Date.parse(time)) / 1000) + ' ago';
  const problem = s.trouble || {}, usage = s.tokens_asked;
  row.dataset.state = serverState(s);
  row.dataset.server = s.name;
  row.querySelector('[data-is="url"]').title = sanitize(s.url);
  let left = s.trouble && s.trouble.half === 'token' ? 'None' : 'Not asked for yet';
  if (s.token_valid) left = formatDuration(s.expires_in) + ' left, ' + ({idp: 'from the provider', peer: 'from a peer', redis: 'from Redis'}[s.source] || 'held here');
  fillRow(row, {
    name: s.name, url: s.url.replace(/^https:\/\/|\/$/g, ''),
    state: stateLabels[serverState(s)], last: s.last_sent ? 'last sent ' + ago(s.last_sent) : '',
    cause: capitalize(problem.cause), do: capitalize(adviceIfNew(problem.do)),
    left, sharing: common ? '' : capitalize(s.sharing),
    month: formatCount(usage.month) + (usage.budget_per_month ? ' of ' + formatCount(usage.budget_per_month) : ''),
    alone: usage.month_without_sharing > usage.month ? formatCount(usage.month_without_sharing) + ' without sharing' : '',
  });
  showDay(row, s.uploads_last_day);
  const bar = row.querySelector('progress');
  bar.max = Math.max(1, s.lifetime || 0);
  bar.value = s.token_valid ? s.expires_in : 0;
  bar.setAttribute('aria-label', sanitize('Life left of the token for ' + s.name));
  for (const button of row.querySelectorAll('button')) button.setAttribute('aria-label', sanitize(button.textContent + ' ' + s.name));
}

// showDay draws the uploads of the last 24 hours, and counts them.
function showDay(row, {sent, failed}) {
  const strip = row.querySelector('.day'), hours = strip.children;
  while (hours.length < sent.length) strip.append(hours[0].cloneNode());
  sent.forEach((n, i) => { hours[i].className = failed[i] ? 'failed' : n ? 'sent' : ''; });
  const sum = (counts) => counts.reduce((total, n) => total + n, 0), stored = sum(sent), lost = sum(failed);
  strip.hidden = !stored && !lost;
  fillRow(row, {day: strip.hidden ? '' : 'Last 24 hours: ' + formatCount(stored) + ' sent, ' + formatCount(lost) + ' failed'});
}

function showServers(servers, now) {
  const sharingTexts = Array.from(new Set(servers.map((s) => s.sharing)));
  const common = sharingTexts.length === 1;
  setText(byId('sharing'), (common ? 'Tokens are ' + sharingTexts[0] + '. ' : '') + describeSavings(servers));
  const sorted = servers.slice().sort((a, b) => stateRank[serverState(a)] - stateRank[serverState(b)]);
  updateTable('servers', 'server', sorted, (s) => s.name, (row, s) => showServer(row, s, now, common));
}

// describeSavings sums the token requests of all servers, counting a shared token only once. With a
// single token it returns "", because the table already shows the numbers.
function describeSavings(servers) {
  const clients = Array.from(new Map(servers.map((s) => [s.key_prefix || s.name, s.tokens_asked])).values());
  if (clients.length < 2) return '';
  const sum = (field) => clients.reduce((total, usage) => total + usage[field], 0);
  const month = sum('month'), withoutSharing = sum('month_without_sharing');
  return plural(month, 'token') + ' asked for this month' + (withoutSharing > month ? '; ' + formatCount(withoutSharing) + ' without sharing.' : '.');
}

// sortedMembers returns the instances, starting with those that have problems.
function sortedMembers(cluster, sending) {
  const members = cluster.members || [], self = members.find((m) => m.self);
  if (self) self.sending = sending.state; // The state in the member list may lag behind.
  const rank = (m) => stateRank[m.sending] ?? 2;
  return members.sort((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name, 'en', {numeric: true}));
}

// memberPageURL returns the URL of another instance's page. For an instance on the same machine, it
// uses the host name with which this page was opened.
function memberPageURL(m, self) {
  const [, scheme, host, rest] = /^(https?:\/\/)([\w.:[\]-]+)(:\d+\/dicomweb-oauth\/ui\/)$/.exec(m.page) || [];
  const machine = (address) => address.replace(/:\d+$/, '');
  return scheme && scheme + (machine(m.address) === machine(self.address) ? location.hostname : host) + rest;
}

function showMembers(members) {
  const self = members.find((m) => m.self);
  updateTable('members', 'member', members, (m) => m.id, (row, m) => {
    row.dataset.state = m.sending || 'unknown';
    fillRow(row, {
      name: m.name, self: m.self ? 'this one' : '', state: stateLabels[m.sending] || 'Does not say',
      address: m.address, version: m.version || 'unknown', rtt: m.rtt_ms ? m.rtt_ms.toFixed(1) + ' ms' : '',
    });
    const link = row.querySelector('a'), page = !m.self && memberPageURL(m, self);
    if (page) link.href = page;
    else link.removeAttribute('href');
  });
}

function showFailures(failures, now) {
  updateTable('failures', 'failure', failures.slice(0, maxFailuresShown), (f) => f.request_id + f.time, (row, f) => {
    fillRow(row, {
      time: formatDuration((now - Date.parse(f.time)) / 1000) + ' ago', server: f.server, what: f.operation,
      sent: f.size_bytes ? megabytes(f.sent_bytes) + ' of ' + megabytes(f.size_bytes) + ' MB sent' : '', cause: capitalize(f.cause) + (f.said ? '. It says: ' + f.said : ''), do: capitalize(adviceIfNew(f.do)),
    });
    row.querySelector('time').title = new Date(f.time).toLocaleString();
    const job = row.querySelector('[data-is="job"]'); // The job is found shortly after the failure.
    job.hidden = !f.job_id;
    row.job = f.job_id;
    row.querySelector('button').hidden = !f.unsent;
    if (f.job_id) job.href = new URL('../../jobs/' + encodeURIComponent(f.job_id) + location.search, pageURL);
  });
}

// fetchAll requests all data that the page shows.
function fetchAll() {
  return Promise.all(['status?quiet', 'servers', 'cluster', 'failures?last=' + maxFailuresShown].map((path) => callRoute(path)));
}

function showAll([status, servers, cluster, failures]) {
  const now = Date.parse(status.timestamp); // All times use the instance's clock, not the browser's.
  showSending(status.data.sending);
  showUnsent(status.data.unsent);
  showAbout(status.data, status.plugin_version);
  const members = sortedMembers(cluster.data, status.data.sending);
  showWarnings(status.data.other_reasons, members);
  showServers(servers.data.servers, now);
  showMembers(members);
  showFailures(failures.data.failures, now);
}

function showUnreachable(error) {
  const denied = error instanceof AccessDenied;
  if (denied) byId('leave').hidden = true;
  showSending({
    state: 'unknown', text: denied ? 'This instance requires a login.' : 'This instance does not answer.',
    do: denied ? 'log in again; for a sidecar, orthanc-oauth ui prints a new link' : 'see whether it runs; what stands below is from before',
  });
}

let polling = false, pollTimer;

// poll refreshes the page and schedules the next refresh. It pauses while the page is hidden.
async function poll() {
  clearTimeout(pollTimer);
  if (polling || document.hidden) return;
  polling = true;
  const responses = await fetchAll().catch((error) => error);
  polling = false;
  pollTimer = setTimeout(poll, pollIntervalMs);
  document.body.classList.toggle('stale', responses instanceof Error);
  if (responses instanceof Error) showUnreachable(responses);
  else showAll(responses);
}

// runServerAction tests a server or replaces its token, depending on the button.
async function runServerAction(button) {
  const row = button.closest('tr'), buttons = row.querySelectorAll('button'), result = row.querySelector('[data-is="result"]');
  if (row.getAttribute('aria-busy') === 'true') return;
  row.setAttribute('aria-busy', 'true');
  setText(result, 'Asking');
  let text;
  try {
    const data = (await callRoute('servers/' + encodeURIComponent(row.dataset.server) + '/' + button.dataset.act, 'POST')).data;
    text = data.summary || data.message || data.note || 'New token obtained';
  } catch (error) {
    text = error instanceof AccessDenied ? 'Log in again' : 'No answer';
  }
  setText(result, capitalize(text));
  row.removeAttribute('aria-busy');
  poll();
}

// resend asks Orthanc to resend failed transfers.
async function resend(button, result, path) {
  button.disabled = true;
  const response = await callRoute(path, 'POST').catch(() => ({data: {message: 'No answer'}}));
  setText(result, capitalize(response.data.summary || response.data.message));
  button.disabled = false;
  poll();
}

document.addEventListener('visibilitychange', poll);
byId('leave').addEventListener('click', () => callRoute('ui/leave', 'POST').catch(() => {}).then(poll));
byId('resend').addEventListener('click', (event) => resend(event.target, byId('resent'), 'resend'));
byId('failures').addEventListener('click', (event) => {
  const button = event.target.closest('button'), row = event.target.closest('tr');
  if (button) resend(button, row.querySelector('[data-is="result"]'), 'jobs/' + encodeURIComponent(row.job) + '/resend');
});
byId('servers').addEventListener('click', (event) => {
  const button = event.target.closest('button');
  if (button) runServerAction(button);
});
poll();
