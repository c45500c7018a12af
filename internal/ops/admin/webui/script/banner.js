
// This file shows the overall state. A notice has a level ("bad", "warning", "good" or "idle"), a
// text, and optionally advice (do), commands, a quotation (words) and a function that dismisses it.

const levelRank = {bad: 0, warning: 1, good: 2, idle: 2};

// levelOf returns the colour of a server or an instance. Only the instance judges, so that is the level of the notice
// about it. Without a notice, the state says only whether anything has been sent.
function levelOf(notice, state) {
  if (notice && notice.level !== 'ok') return levelOfNotice.get(notice.level);
  return state === 'yes' ? 'good' : 'idle';
}

// Some notices stay true although nothing is left to do, for example after an instance was removed
// on purpose. The user can dismiss those. The browser remembers that if it allows local storage.
const dismissalsKey = 'orthanc-oauth dismissed ' + location.pathname.replace(/[^/]*$/, '');
const maxDismissals = 300;
const dismissedAt = new Map();
try {
  for (const [key, time] of JSON.parse(localStorage.getItem(dismissalsKey)) || []) dismissedAt.set(key, time);
} catch {
  // Without local storage, dismissals last until the page is reloaded.
}

// isDismissed reports whether the user has dismissed a notice since its cause began. Start times are
// derived from whole seconds, so they vary by a second from one response to the next.
const isDismissed = (key, startedAt) => dismissedAt.get(key) >= startedAt - 1000;

function dismiss(keys) {
  for (const key of keys) dismissedAt.set(key, instanceNow);
  try {
    localStorage.setItem(dismissalsKey, JSON.stringify(Array.from(dismissedAt).sort((a, b) => b[1] - a[1]).slice(0, maxDismissals)));
  } catch {
    // See above.
  }
  poll();
}

const levelOfNotice = new Map([['error', 'bad'], ['warning', 'warning'], ['info', 'idle'], ['ok', 'good']]);
const maxGoodNewsShown = 4; // The table of servers has the rest.

// situationOf returns the instance's notices about one server.
const situationOf = (status, server) => (status.situation || []).filter((notice) => notice.servers?.includes(server));

// isWorkingOffBacklog reports whether uploads to a server work, and its studies only wait for their turn.
const isWorkingOffBacklog = (situation) => situation.some(({kind}) => kind === 'catching_up' || kind === 'not_shrinking') &&
    !situation.some(({kind}) => kind === 'keeps_failing' || kind === 'held' || kind === 'lost');

// isAdvisedInBanner reports whether the banner has the advice for a cause, to which it may add further steps.
const isAdvisedInBanner = (situation, cause) => situation.some((notice) => ['cannot_send', 'queries_fail'].includes(notice.kind) && notice.cause === cause);

// situationNotices returns the instance's notices, except for good news.
function situationNotices({situation = [], uptime_seconds: uptime}) {
  const isDismissible = (notice) => ['deleted', 'peer_missing'].includes(notice.kind);
  return situation
      .filter((notice) => notice.level !== 'ok' && !(isDismissible(notice) && isDismissed(notice.text, instanceNow - 1000 * uptime)))
      .map((notice) => ({...notice, level: levelOfNotice.get(notice.level), dismiss: isDismissible(notice) ? () => dismiss([notice.text]) : undefined}));
}

// describeLastUpload says when an archive last stored an upload.
function describeLastUpload(servers) {
  const [last] = servers.filter((server) => server.last_sent).sort((a, b) => Date.parse(b.last_sent) - Date.parse(a.last_sent));
  return last ? 'The last upload arrived at ' + last.name + ' ' + formatAge(last.last_sent) + '.' : '';
}

// remarksOf returns one kind of notices that need no attention.
const remarksOf = ({situation = []}, kind) => situation.filter((notice) => notice.kind === kind && notice.level === 'ok');

// goodNewsOf returns the notices about forwarding and unfinished jobs that need no attention.
function goodNewsOf(status, forwarding) {
  const news = forwarding.flatMap((name) => situationOf(status, name)).filter((notice) => notice.level === 'ok' && notice.kind !== 'unfinished_jobs');
  return [...remarksOf(status, 'unfinished_jobs').slice(0, maxGoodNewsShown), ...news.slice(0, maxGoodNewsShown), ...remarksOf(status, 'forward_off')];
}

// sendingNotice says whether this instance is sending, unless its situation says more. Good news must not
// seem to cover studies that never got a job, or the unsent studies of other instances.
function sendingNotice(status, servers, situation) {
  const {sending, backlog} = status;
  const notice = {...sending, level: levelOf(undefined, sending.state)};
  if (servers.length === 0) return notice;
  if (situation.length > 0) return undefined;
  const forwarding = servers.filter((server) => server.forward).map((server) => server.name);
  notice.news = goodNewsOf(status, forwarding);
  const first = forwarding.length === 0 ? describeLastUpload(servers) : 'New images are forwarded to ' + listNames(forwarding) + '.';
  const news = [first, ...notice.news.map(({text}) => text)].join(' ').trim();
  const peers = remarksOf(status, 'peer_unknown').map(({text}) => ' ' + text);
  if (notice.level === 'idle') return {...notice, words: [news, peers]};
  return {...notice, do: (asSentence(notice.do) + ' ' + news).trim(), words: [describeEmptyList(backlog, servers), peers]};
}

// collectNotices returns everything that the banner has to say, the most urgent first.
function collectNotices(status, servers, fleet) {
  const situation = situationNotices(status).map((notice) => withOfflineDismissal(notice, fleet)).filter(Boolean);
  const others = (status.other_notices || []).map((notice) => ({...notice, level: levelOfNotice.get(notice.level)}));
  const notices = [sendingNotice(status, servers, situation), ...situation, jobsBeingReadNotice(status.backlog), ...others, ...doctorNotices()].filter(Boolean);
  // Good news is shown only if there is no other news.
  const shown = notices.length > 1 ? notices.filter((notice) => notice.level !== 'good') : notices;
  return shown.sort((a, b) => levelRank[a.level] - levelRank[b.level]);
}

// noticesInBanner holds the good news of the instance that the banner shows, so that no server's row repeats it.
let noticesInBanner = [];

// awaitsRetry reports whether a notice is about studies that wait only for their next automatic attempt.
const awaitsRetry = (notice) => notice.kind === 'retrying';

// adviceOfNotice adds the limit of a resend by command, because such an instance does not notice a deletion.
function adviceOfNotice(notice) {
  const mayBeDeleted = resendsByCommand && notice.commands && notice.list_command;
  return [adviceOf(notice), mayBeDeleted && [' A study that was deleted in Orthanc cannot be resent; ', forThisInstance(notice.list_command), ' shows those.']];
}

// showBanner shows the first notice as the headline and lists the others.
function showBanner([headline, ...others]) {
  adviceShown.clear();
  noticesInBanner = [headline, ...others].flatMap((notice) => notice.news || []);
  byId('banner').dataset.level = headline.level;
  setText(byId('sentence'), headline.text);
  setText(byId('do'), adviceOfNotice(headline));
  setText(byId('words'), headline.words || '');
  byId('headline').item = headline;
  byId('dismiss').hidden = !headline.dismiss;
  byId('try-now').hidden = !awaitsRetry(headline);
  updateRows(byId('warnings'), 'notice', others, (_, i) => i, (row, notice) => {
    row.dataset.level = notice.level;
    fillRow(row, {text: notice.text, do: adviceOfNotice(notice)});
    row.querySelector('button').hidden = !notice.dismiss;
    row.querySelector('[data-act]').hidden = !awaitsRetry(notice);
  });
  byId('warnings').hidden = others.length === 0;
  const mark = {good: '\u2713 ', warning: '! ', bad: '\u2717 ', idle: ''}[headline.level];
  document.title = mark + Array.from(new Set([byId('instance').textContent, 'orthanc-oauth'])).join(' \u00b7 ');
}

onButton(byId('banner'), (button) => {
  const notice = button.closest('li, #headline').item;
  if (button.dataset.act) runUnsentAction(button.dataset.act, {server: notice.servers[0], state: 'waiting'});
  else notice.dismiss();
});
