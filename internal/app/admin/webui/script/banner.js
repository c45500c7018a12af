
// This file shows the overall state. A notice has a level ("bad", "warning", "good" or "idle"), a
// text, and optionally advice (do), commands, a quotation (words) and a function that dismisses it.

const levelRank = {bad: 0, warning: 1, good: 2, idle: 2};

// levelOfSending maps the sending state of an instance or a server to a level.
const levelOfSending = (state) => new Map([
  ['no', 'bad'], ['partly', 'bad'], ['queries_fail', 'bad'], ['yes', 'good'], ['catching_up', 'good'],
  ['at_risk', 'warning'], ['last_failed', 'warning'], ['may_be_over', 'warning'], ['keeps_failing', 'warning'], ['no_response', 'warning'], ['not_shrinking', 'warning'],
]).get(state) || 'idle';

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

// reasonNotice converts one of the reasons of a status. Its first clause names the problem.
function reasonNotice(reason, backend) {
  if (reason === backend.summary) {
    return {level: 'warning', text: 'Token sharing through ' + backend.name + ' has a problem.', do: backend.reason || backend.state};
  }
  const [problem, ...details] = reason.split('; ');
  return {level: 'warning', text: asSentence(problem), do: details.join('; ')};
}

const levelOfNotice = new Map([['error', 'bad'], ['warning', 'warning'], ['info', 'idle'], ['ok', 'good']]);
const maxGoodNewsShown = 4; // The table of servers has the rest.

// situationOf returns the instance's notices about one server.
const situationOf = (status, server) => (status.situation || []).filter((notice) => notice.servers?.includes(server));

// isWorkingOffBacklog reports whether uploads to a server work, and its studies only wait for their turn.
const isWorkingOffBacklog = (situation) => situation.some(({kind}) => kind === 'catching_up' || kind === 'not_shrinking') &&
    !situation.some(({kind}) => kind === 'keeps_failing' || kind === 'held' || kind === 'lost');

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

// describeGoodNews joins the notices about forwarding and unfinished jobs that need no attention.
function describeGoodNews(status, servers) {
  const forwarding = servers.filter((server) => server.forward);
  const news = forwarding.flatMap((server) => situationOf(status, server.name))
      .filter((notice) => notice.level === 'ok' && notice.kind !== 'unfinished_jobs');
  const jobs = remarksOf(status, 'unfinished_jobs').slice(0, maxGoodNewsShown);
  const first = forwarding.length === 0 ? describeLastUpload(servers) : 'New images are forwarded to ' + listNames(forwarding.map((server) => server.name)) + '.';
  return [first, ...jobs, ...news.slice(0, maxGoodNewsShown).map((notice) => notice.text), ...remarksOf(status, 'forward_off')].join(' ').trim();
}

// remarksOf returns the texts of one kind of notices that need no attention.
const remarksOf = ({situation = []}, kind) => situation.filter((notice) => notice.kind === kind && notice.level === 'ok').map((notice) => notice.text);

// sendingNotice says whether this instance is sending, unless its situation says more. Good news must not
// seem to cover studies that never got a job, or the unsent studies of other instances.
function sendingNotice(status, servers, situation) {
  const {sending, backlog} = status;
  const notice = {...sending, level: levelOfSending(sending.state)};
  if (servers.length === 0) return notice;
  if (sending.state === 'last_failed') return namesCause(situation, sending.cause) || situation.some(({kind}) => kind === 'keeps_failing') ? undefined : notice;
  if (situation.length > 0) return undefined;
  if (notice.level === 'idle') return {...notice, words: [describeGoodNews(status, servers), ...remarksOf(status, 'peer_unknown')].join(' ')};
  notice.do = [asSentence(notice.do), describeGoodNews(status, servers)].filter(Boolean).join(' ');
  notice.words = [describeEmptyList(backlog, servers), ...remarksOf(status, 'peer_unknown')].join(' ');
  return notice;
}

// collectNotices returns everything that the banner has to say, the most urgent first.
function collectNotices(status, servers, fleet) {
  const situation = situationNotices(status).map((notice) => withOfflineDismissal(notice, fleet)).filter(Boolean);
  const otherReasons = (status.other_reasons || []).filter((reason) => !situation.some((notice) => notice.reasons?.includes(reason)));
  const notices = [
    sendingNotice(status, servers, situation),
    ...situation,
    jobsBeingReadNotice(status.backlog),
    ...otherReasons.map((reason) => reasonNotice(reason, status.backend)),
    ...(status.notes || []).map((note) => reasonNotice(note, status.backend)),
    ...doctorNotices(),
    ...(status.expiring_credentials || []).map((credential) => ({level: 'warning', text: asSentence(credential.text), do: credential.do})),
  ].filter(Boolean);
  // Good news is shown only if there is no other news.
  const shown = notices.length > 1 ? notices.filter((notice) => notice.level !== 'good') : notices;
  return shown.sort((a, b) => levelRank[a.level] - levelRank[b.level]);
}

// adviceOf returns the advice of a notice with its commands, unless the page shows that advice already.
function adviceOf({do: advice, commands = []}) {
  return adviceIfNew(commands.length > 0 ? advice + ': ' + commands.join(', then ') : advice);
}

// showBanner shows the first notice as the headline and lists the others.
function showBanner([headline, ...others]) {
  adviceShown = [];
  byId('banner').dataset.level = headline.level;
  setText(byId('sentence'), headline.text);
  setText(byId('do'), adviceOf(headline));
  setText(byId('words'), headline.words || '');
  byId('headline').item = headline;
  byId('dismiss').hidden = !headline.dismiss;
  updateRows(byId('warnings'), 'notice', others, (_, i) => i, (row, notice) => {
    row.dataset.level = notice.level;
    fillRow(row, {text: notice.text, do: adviceOf(notice)});
    row.querySelector('button').hidden = !notice.dismiss;
  });
  byId('warnings').hidden = others.length === 0;
  const mark = {good: '\u2713 ', warning: '! ', bad: '\u2717 ', idle: ''}[headline.level];
  document.title = mark + Array.from(new Set([byId('instance').textContent, 'orthanc-oauth'])).join(' \u00b7 ');
}

onButton(byId('banner'), (button) => button.closest('li, #headline').item.dismiss());
