'use strict';

// Shows what the admin routes say, and says it again every few seconds while somebody
// looks. Whatever comes from outside becomes text, by say(), and never anything else.

const every = 5000; // ms between two looks
const patience = 15000; // ms that an instance may take to answer
const shown = 20; // failures

const id = (name) => document.getElementById(name);

// Where the page is, without the password that an address may hold: no request may have one.
const here = location.origin + location.pathname;
const token = new URLSearchParams(location.search).get('token');

// ask calls an admin route and returns its answer, also that of an unhealthy instance.
async function ask(path, method) {
  const headers = {'Orthanc-Oauth-Page': '1'}; // which no foreign page can send
  if (token) headers.token = token; // where Orthanc's authorization plugin looks for it
  if (method) headers['Content-Type'] = 'application/json';
  const stop = new AbortController();
  const timer = setTimeout(() => stop.abort(), method ? 4 * patience : patience);
  try {
    const answer = await fetch(new URL('../' + path, here), {method: method || 'GET', headers, signal: stop.signal});
    if (answer.status === 401 || answer.status === 403 && !method) throw new Denied();
    return await answer.json();
  } finally {
    clearTimeout(timer);
  }
}

class Denied extends Error {}

const longest = 600; // characters of one text

// readable takes out what has no width, or turns the direction of what follows.
function readable(text) {
  text = String(text);
  if (text.length > longest) text = text.slice(0, longest) + '\u2026';
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, '\ufffd');
}

// say puts a text into an element, unless it is there: a screen reader would read it again.
function say(element, text) {
  text = text === undefined || text === null ? '' : readable(text);
  if (element.textContent !== text) element.textContent = text;
}

// fill says many things in a row of a table.
function fill(row, texts) {
  for (const name in texts) say(row.querySelector('[data-is="' + name + '"]'), texts[name]);
}

// list makes the rows of a table those of the items, and keeps the ones that are there:
// what has the focus, or is selected, stays so.
function list(name, template, items, key, show) {
  const section = id(name), body = section.querySelector('tbody');
  const focused = document.activeElement;
  const old = new Map(Array.from(body.children, (row) => [row.key, row]));
  items.forEach((item, i) => {
    const k = key(item);
    let row = old.get(k);
    old.delete(k);
    if (!row) {
      row = id(template).content.firstElementChild.cloneNode(true);
      row.key = k;
    }
    if (body.children[i] !== row) body.insertBefore(row, body.children[i] || null);
    show(row, item);
  });
  for (const row of old.values()) row.remove();
  if (focused !== document.activeElement && focused.isConnected) focused.focus({preventScroll: true});
  section.hidden = items.length === 0;
}

function span(seconds) {
  seconds = Math.max(0, Math.round(seconds));
  for (const [unit, size] of [['d', 86400], ['h', 3600], ['min', 60]]) {
    if (seconds >= 2 * size || size === 60 && seconds >= size) return Math.floor(seconds / size) + ' ' + unit;
  }
  return seconds + ' s';
}

const upper = (text) => text ? text[0].toUpperCase() + text.slice(1) : '';
const sentence = (text) => text ? upper(text) + (/[.!?]$/.test(text) ? '' : '.') : '';
const count = (n) => n.toLocaleString('en');
const plural = (n, one) => count(n) + ' ' + one + (n === 1 ? '' : 's');
const megabytes = (bytes) => (bytes / 1e6).toFixed(1);

// advised is what the page has said to do, further up.
let advised = [];

// once returns an advice, unless it has been given, perhaps with more behind it.
function once(advice = '') {
  if (advised.some((given) => given.startsWith(advice))) return '';
  advised.push(advice);
  return advice;
}

function showSending(sending) {
  advised = [];
  id('sending').dataset.state = sending.state;
  say(id('sentence'), sending.text);
  say(id('do'), sentence(once(sending.do)));
  say(id('words'), sending.words);
  document.title = ({yes: '\u2713 ', unknown: ''}[sending.state] ?? '\u2717 ') + 'orthanc-oauth';
}

// showUnsent offers to send again what Orthanc could not send.
function showUnsent(waiting) {
  id('unsent').hidden = !waiting;
  say(id('waiting'), plural(waiting || 0, 'transfer') + (waiting === 1 ? ' has' : ' have') + ' not arrived.');
}

function showAbout(status, version) {
  const backend = status.backend;
  id('leave').hidden = !status.session;
  say(id('about'), [
    version,
    backend.name + (backend.state === 'ok' ? '' : ': ' + backend.state),
    plural(status.members, 'instance'),
    'up ' + span(status.uptime_seconds),
  ].join(' \u00b7 '));
}

// showWarnings shows what the table of servers does not say, and names the other instances in
// trouble, whose table is further down.
function showWarnings(reasons, members) {
  const left = (reasons || []).slice();
  const others = members.filter((m) => !m.self && urgency[m.sending] < 2).map((m) => m.name);
  if (others.length) left.unshift('Other instances in trouble: ' + others.join(', '));
  const all = id('warnings');
  while (all.children.length > left.length) all.lastChild.remove();
  while (all.children.length < left.length) all.append(document.createElement('li'));
  left.forEach((reason, i) => say(all.children[i], upper(reason)));
  all.hidden = left.length === 0;
}

// What there is to say of a server, and of an instance.
const states = {yes: 'Sending', at_risk: 'Sending for now', partly: 'Not sending to some servers', no: 'Not sending', unknown: 'Nothing sent yet'};
const urgency = {no: 0, partly: 0, at_risk: 1, unknown: 2, yes: 2};

function state(server) {
  if (server.trouble) return server.trouble.still_works ? 'at_risk' : 'no';
  return server.last_sent ? 'yes' : 'unknown';
}

function showServer(row, s, now, common) {
  const ago = (time) => span((now - Date.parse(time)) / 1000) + ' ago';
  const trouble = s.trouble || {}, asked = s.tokens_asked;
  row.dataset.state = state(s);
  row.dataset.server = s.name;
  row.querySelector('[data-is="url"]').title = readable(s.url);
  let left = s.trouble && s.trouble.half === 'token' ? 'None' : 'Not asked for yet';
  if (s.token_valid) left = span(s.expires_in) + ' left, ' + ({idp: 'from the provider', peer: 'from a peer', redis: 'from Redis'}[s.source] || 'held here');
  fill(row, {
    name: s.name, url: s.url.replace(/^https:\/\/|\/$/g, ''),
    state: states[state(s)], last: s.last_sent ? 'last sent ' + ago(s.last_sent) : '',
    cause: upper(trouble.cause), do: upper(once(trouble.do)),
    left, sharing: common ? '' : upper(s.sharing),
    month: count(asked.month) + (asked.budget_per_month ? ' of ' + count(asked.budget_per_month) : ''),
    alone: asked.month_without_sharing > asked.month ? count(asked.month_without_sharing) + ' without sharing' : '',
  });
  showDay(row, s.uploads_last_day);
  const bar = row.querySelector('progress');
  bar.max = Math.max(1, s.lifetime || 0);
  bar.value = s.token_valid ? s.expires_in : 0;
  bar.setAttribute('aria-label', readable('Life left of the token for ' + s.name));
  for (const button of row.querySelectorAll('button')) button.setAttribute('aria-label', readable(button.textContent + ' ' + s.name));
}

// showDay draws the uploads of the last 24 hours, and counts them.
function showDay(row, {sent, failed}) {
  const strip = row.querySelector('.day'), hours = strip.children;
  while (hours.length < sent.length) strip.append(hours[0].cloneNode());
  sent.forEach((n, i) => { hours[i].className = failed[i] ? 'failed' : n ? 'sent' : ''; });
  const sum = (counts) => counts.reduce((total, n) => total + n, 0), stored = sum(sent), lost = sum(failed);
  strip.hidden = !stored && !lost;
  fill(row, {day: strip.hidden ? '' : 'Last 24 hours: ' + count(stored) + ' sent, ' + count(lost) + ' failed'});
}

function showServers(servers, now) {
  const ways = Array.from(new Set(servers.map((s) => s.sharing)));
  const common = ways.length === 1;
  say(id('sharing'), (common ? 'Tokens are ' + ways[0] + '. ' : '') + savings(servers));
  const sorted = servers.slice().sort((a, b) => urgency[state(a)] - urgency[state(b)]);
  list('servers', 'server', sorted, (s) => s.name, (row, s) => showServer(row, s, now, common));
}

// savings counts each token once, also if several servers have it in common. Of a single one
// the table says it all.
function savings(servers) {
  const clients = Array.from(new Map(servers.map((s) => [s.key_prefix || s.name, s.tokens_asked])).values());
  if (clients.length < 2) return '';
  const sum = (field) => clients.reduce((total, asked) => total + asked[field], 0);
  const month = sum('month'), alone = sum('month_without_sharing');
  return plural(month, 'token') + ' asked for this month' + (alone > month ? '; ' + count(alone) + ' without sharing.' : '.');
}

// membersOf returns the instances, those in trouble first.
function membersOf(cluster, sending) {
  const members = cluster.members || [], self = members.find((m) => m.self);
  if (self) self.sending = sending.state; // it has told the others a moment ago
  const rank = (m) => urgency[m.sending] ?? 2;
  return members.sort((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name, 'en', {numeric: true}));
}

// pageOf returns where an instance's page is. One on this machine goes by the name that has
// led here.
function pageOf(m, self) {
  const [, scheme, host, rest] = /^(https?:\/\/)([\w.:[\]-]+)(:\d+\/dicomweb-oauth\/ui\/)$/.exec(m.page) || [];
  const machine = (address) => address.replace(/:\d+$/, '');
  return scheme && scheme + (machine(m.address) === machine(self.address) ? location.hostname : host) + rest;
}

function showMembers(members) {
  const self = members.find((m) => m.self);
  list('members', 'member', members, (m) => m.id, (row, m) => {
    row.dataset.state = m.sending || 'unknown';
    fill(row, {
      name: m.name, self: m.self ? 'this one' : '', state: states[m.sending] || 'Does not say',
      address: m.address, version: m.version || 'unknown', rtt: m.rtt_ms ? m.rtt_ms.toFixed(1) + ' ms' : '',
    });
    const link = row.querySelector('a'), page = !m.self && pageOf(m, self);
    if (page) link.href = page;
    else link.removeAttribute('href');
  });
}

function showFailures(failures, now) {
  list('failures', 'failure', failures.slice(0, shown), (f) => f.request_id + f.time, (row, f) => {
    fill(row, {
      time: span((now - Date.parse(f.time)) / 1000) + ' ago', server: f.server, what: f.operation,
      sent: f.size_bytes ? megabytes(f.sent_bytes) + ' of ' + megabytes(f.size_bytes) + ' MB sent' : '', cause: upper(f.cause) + (f.said ? '. It says: ' + f.said : ''), do: upper(once(f.do)),
    });
    row.querySelector('time').title = new Date(f.time).toLocaleString();
    const job = row.querySelector('[data-is="job"]'); // known a moment after the failure
    job.hidden = !f.job_id;
    row.job = f.job_id;
    row.querySelector('button').hidden = !f.unsent;
    if (f.job_id) job.href = new URL('../../jobs/' + encodeURIComponent(f.job_id) + location.search, here);
  });
}

// look asks for everything.
function look() {
  return Promise.all(['status?quiet', 'servers', 'cluster', 'failures?last=' + shown].map((path) => ask(path)));
}

function show([status, servers, cluster, failures]) {
  const now = Date.parse(status.timestamp); // by the clock of the instance, as all else
  showSending(status.data.sending);
  showUnsent(status.data.unsent);
  showAbout(status.data, status.plugin_version);
  const members = membersOf(cluster.data, status.data.sending);
  showWarnings(status.data.other_reasons, members);
  showServers(servers.data.servers, now);
  showMembers(members);
  showFailures(failures.data.failures, now);
}

function showSilence(error) {
  const denied = error instanceof Denied;
  if (denied) id('leave').hidden = true;
  showSending({
    state: 'unknown', text: denied ? 'This instance requires a login.' : 'This instance does not answer.',
    do: denied ? 'log in again; for a sidecar, orthanc-oauth ui prints a new link' : 'see whether it runs; what stands below is from before',
  });
}

let looking = false, next;

// watch looks again and again, and rests while the page is hidden.
async function watch() {
  clearTimeout(next);
  if (looking || document.hidden) return;
  looking = true;
  const answers = await look().catch((error) => error);
  looking = false;
  next = setTimeout(watch, every);
  document.body.classList.toggle('stale', answers instanceof Error);
  if (answers instanceof Error) showSilence(answers);
  else show(answers);
}

// act tests a server's way, or has its token replaced.
async function act(button) {
  const row = button.closest('tr'), buttons = row.querySelectorAll('button'), result = row.querySelector('[data-is="result"]');
  if (row.getAttribute('aria-busy') === 'true') return;
  row.setAttribute('aria-busy', 'true');
  say(result, 'Asking');
  let text;
  try {
    const data = (await ask('servers/' + encodeURIComponent(row.dataset.server) + '/' + button.dataset.act, 'POST')).data;
    text = data.summary || data.message || data.note || 'New token obtained';
  } catch (error) {
    text = error instanceof Denied ? 'Log in again' : 'No answer';
  }
  say(result, upper(text));
  row.removeAttribute('aria-busy');
  watch();
}

// resend has Orthanc send again what did not arrive.
async function resend(button, result, path) {
  button.disabled = true;
  const answer = await ask(path, 'POST').catch(() => ({data: {message: 'No answer'}}));
  say(result, upper(answer.data.summary || answer.data.message));
  button.disabled = false;
  watch();
}

document.addEventListener('visibilitychange', watch);
id('leave').addEventListener('click', () => ask('ui/leave', 'POST').catch(() => {}).then(watch));
id('resend').addEventListener('click', (event) => resend(event.target, id('resent'), 'resend'));
id('failures').addEventListener('click', (event) => {
  const button = event.target.closest('button'), row = event.target.closest('tr');
  if (button) resend(button, row.querySelector('[data-is="result"]'), 'jobs/' + encodeURIComponent(row.job) + '/resend');
});
id('servers').addEventListener('click', (event) => {
  const button = event.target.closest('button');
  if (button) act(button);
});
watch();
