
// This file shows the table of servers, and runs its actions.

const hourMs = 3600 * 1000;
const daySeconds = 24 * 3600;
const chartHeightPx = 24;
const minBarHeightPx = 4; // A single failure among thousands of uploads must stay visible.

const sendingLabels = new Map([
  ['yes', 'Sending'], ['at_risk', 'Will fail soon'], ['partly', 'Cannot send to some servers'], ['no', 'Cannot send'], ['unknown', 'Nothing sent since the start'],
  ['last_failed', 'Last upload failed'], ['may_be_over', 'Last request failed'], ['queries_fail', 'Queries fail'],
  ['keeps_failing', 'Some studies fail'], ['no_response', 'No response'], ['not_shrinking', 'Too slow'], ['catching_up', 'Catching up'],
]);
const tokenSources = new Map([['idp', 'From the identity provider'], ['peer', 'From a peer'], ['redis', 'From Redis'], ['local', 'From this instance\u2019s cache']]);

// noticeOfServer returns the notice that has decided a server's state. The server leaves it out if its trouble says the same.
function noticeOfServer({name, notice, trouble}, status) {
  if (notice || !trouble) return notice;
  return situationOf(status, name).find(({cause, degrades}) => degrades && cause === trouble.cause);
}

const levelOfServer = (server, status) => levelOf(noticeOfServer(server, status), server.state);

const byUrgency = (servers, status) => servers.slice().sort((a, b) => levelRank[levelOfServer(a, status)] - levelRank[levelOfServer(b, status)]);

function showServers(servers, status, cluster) {
  const uptime = status.uptime_seconds;
  const sharingIsCommon = new Set(servers.map((server) => describeSharing(server, status))).size === 1;
  setText(byId('sharing'), (sharingIsCommon ? describeSharing(servers[0], status) + ' ' : '') + describeSavings(servers));
  setText(byId('uploads-title'), uptime < daySeconds ? 'Uploads since the start' : 'Uploads, last 24 hours');
  updateTable('servers', 'server', byUrgency(servers, status), (server) => server.name, (row, server) => {
    showServer(row, server, status, sharingIsCommon);
    fillRow(row, {leader: describeLeader(server, cluster)});
    showUploads(row, server.uploads_last_day, uptime);
  });
}

// describeSharing says whether a server's tokens can be shared. The instance describes only its settings,
// which do not show that another instance uses the same token.
function describeSharing(server, {backend}) {
  if (!server.shared) return 'Tokens are ' + server.sharing + '.';
  if (backend.state !== 'ok') return 'Token sharing has a problem, so this instance may request its own tokens.';
  return 'Tokens can be ' + server.sharing + '.';
}

// describeLeader names the instance that requests a server's next token. Only gossip has leaders.
function describeLeader(server, cluster) {
  const members = cluster.members || [];
  const id = (cluster.leaders || []).find((entry) => entry.server === server.name)?.leader_id;
  const leader = id && members.find((member) => member.id === id);
  if (!leader) return '';
  if (leader.self) return 'Leader: this instance';
  const hasNamesake = members.concat(cluster.offline || []).some((member) => member !== leader && member.name === leader.name);
  return 'Leader: ' + leader.name + (hasNamesake ? ' (' + leader.address + ')' : '');
}

// describeCountedTime says which time a count of token requests covers. A restart can reset the count, and
// since is then the time at which it began.
const describeCountedTime = (since) => since ? 'since ' + formatTime(since) : 'this month';

// describeSavings compares the month's token requests with those that the instances would have made
// separately. It counts a token that several servers use only once.
function describeSavings(servers) {
  const usages = Array.from(new Map(servers.map((server) => [server.key_prefix || server.name, server.tokens_asked])).values());
  const requests = sum(usages.map((usage) => usage.month)), withoutSharing = sum(usages.map((usage) => usage.month_without_sharing));
  const [earliestStart] = usages.map((usage) => usage.since || '').sort();
  return withoutSharing > requests ? plural(requests, 'token request') + ' ' + describeCountedTime(earliestStart) + ', instead of at least ' + formatCount(withoutSharing) + ' without sharing.' : '';
}

function showServer(row, server, status, sharingIsCommon) {
  const {state, trouble, tokens_asked: usage} = server;
  const situation = situationOf(status, server.name);
  const remarks = situation.filter((notice) => !trouble && notice.level === 'ok' && !noticesInBanner.includes(notice));
  const expiring = (server.credentials_expire || []).find((credential) => credential.soon);
  const hasFailed = noticeOfServer(server, status)?.stops_images || state === 'last_failed';
  row.dataset.level = levelOfServer(server, status);
  fillRow(row, {
    name: server.name,
    url: server.url.replace(/^https:\/\/|\/$/g, ''),
    state: sendingLabels.get(state),
    last: server.last_sent && !situation.some(({kind}) => kind === 'up_to_date') ? (hasFailed ? 'last success ' : 'last upload ') + formatAge(server.last_sent) : '',
    cause: asSentence(situation.find((notice) => notice.servers.length > maxNamesShown && notice.cause)?.cause), // The banner may not name this server.
    situation: remarks.map((notice) => notice.kind === 'forward_off' ? 'Forward is off.' : notice.text).join(' '),
    rules: server.rules?.text || '',
    token: describeToken(server),
    source: server.token_valid && tokenSources.get(server.source) || '',
    requests: (usage.budget_per_month ? formatCount(usage.month) + ' of ' + plural(usage.budget_per_month, 'request') : plural(usage.month, 'request')) + ' ' + describeCountedTime(usage.since),
    sharing: sharingIsCommon ? '' : describeSharing(server, status),
    expiry: expiring ? describeExpiry(expiring) : '',
  });
  fieldOf(row, 'url').title = sanitize(server.url);
  for (const button of row.querySelectorAll('button')) button.setAttribute('aria-label', sanitize(button.textContent + ': ' + server.name));
}

function describeToken(server) {
  if (server.token_valid) return 'Valid for ' + formatDuration(server.expires_in);
  if (server.trouble && server.trouble.half === 'token') return 'No valid token';
  return server.has_cached_token ? 'Expired, renewed on next use' : 'Not requested yet';
}

function describeExpiry({kind, expires, days_left: daysLeft}) {
  const name = kind === 'client_secret' ? 'Client secret' : 'Certificate';
  if (Date.parse(expires) <= instanceNow) return name + ' has expired';
  return name + ' expires ' + (daysLeft < 1 ? 'within a day' : 'in ' + plural(daysLeft, 'day'));
}

// showUploads draws one bar for each of the last 24 hours, with the failed uploads on top of the
// successful ones. The last bar is the current hour. A restart clears the counts.
function showUploads(row, {sent, failed}, uptime) {
  const bars = row.querySelector('.hours'), busiest = Math.max(...sent.map((count, i) => count + failed[i]));
  row.querySelector('.chart').hidden = busiest === 0;
  const none = uptime < daySeconds ? 'None since ' + formatTime(instanceNow - 1000 * uptime) : 'None';
  fillRow(row, {day: busiest === 0 ? none : formatCount(sum(sent)) + ' succeeded, ' + formatCount(sum(failed)) + ' failed'});
  fieldOf(row, 'day').parentElement.dataset.head = byId('uploads-title').textContent;
  if (busiest === 0) return;
  const hourAt = (i) => (Math.floor(instanceNow / hourMs) - (sent.length - 1) + i) * hourMs;
  const startOf = (i) => formatClock(hourAt(i));
  const heightOf = (count) => (count && Math.max(minBarHeightPx, Math.round(chartHeightPx * count / busiest))) + 'px';
  while (bars.children.length < sent.length) bars.append(bars.firstElementChild.cloneNode(true));
  Array.from(bars.children).forEach((bar, i) => {
    const isBeforeStart = hourAt(i + 1) <= instanceNow - 1000 * uptime;
    const counts = formatCount(sent[i]) + ' succeeded, ' + formatCount(failed[i]) + ' failed';
    bar.classList.toggle('unknown', isBeforeStart);
    bar.title = startOf(i) + ' to ' + startOf(i + 1) + ' ' + instanceZone.name + ': ' + (isBeforeStart ? 'before the start' : counts);
    bar.querySelector('.failed').style.height = heightOf(failed[i]);
    bar.querySelector('.sent').style.height = heightOf(sent[i]);
  });
  for (const label of row.querySelectorAll('[data-hour]')) setText(label, startOf(Number(label.dataset.hour)));
}

async function testServer(route) {
  const result = await postAction(route + 'test');
  return result.note ? result.summary + '; ' + result.note : result.summary;
}

async function renewToken(route, server) {
  try {
    return (await postAction(route + 'renew')).note || 'Token renewed';
  } catch (error) {
    if (error instanceof RouteError && server.token_valid) {
      error.message = 'Not renewed. The current token stays in use. ' + error.message;
    }
    throw error;
  }
}

// watchServer returns a function that reports whether the state of a server has changed since its first call. That
// call comes after the action, whose own effect must not remove its result.
function watchServer(name) {
  let first;
  return ({servers}) => {
    const server = servers.find((other) => other.name === name);
    const state = JSON.stringify([server?.state, server?.trouble?.cause]);
    first ??= state;
    return state !== first;
  };
}

onButton(byId('servers'), (button) => {
  const row = button.closest('tr'), route = 'servers/' + encodeURIComponent(row.item.name) + '/';
  const [pendingText, action] = button.dataset.act === 'test' ? ['Testing\u2026', testServer] : ['Requesting a token\u2026', renewToken];
  runAction(row, fieldOf(row, 'result'), pendingText, () => action(route, row.item), {isOutdated: watchServer(row.item.name)});
});
