
// This file loads the data of the page, and refreshes it every few seconds while the page is visible.

const pollIntervalMs = 5000;

async function fetchAll() {
  await followResend();
  const [status, servers, cluster, failures] = await Promise.all(
      ['status?quiet', 'servers', 'cluster', 'failures?last=' + maxFailuresShown].map((path) => getJSON(path)));
  return {
    now: Date.parse(status.timestamp), version: status.plugin_version, status: status.data, servers: servers.data.servers,
    cluster: cluster.data, failures: failures.data.failures, unsent: await fetchUnsent(status.data.backlog, servers.data.servers),
  };
}

function showHeader(status, version) {
  setText(byId('instance'), status.instance || 'orthanc-oauth');
  setText(byId('about'), ['orthanc-oauth ' + version, status.backend.name + ' cache', 'up ' + formatDuration(status.uptime_seconds)].join(' \u00b7 '));
  byId('support').hidden = false;
  byId('leave').hidden = !status.session;
}

// showAll goes from the top of the page to the bottom, because advice appears only the first time.
function showAll({now, version, status, servers, cluster, failures, unsent}) {
  instanceNow = now;
  instanceZone = status.time_zone;
  isSidecar = status.backlog?.sidecar === true;
  resendsByCommand = status.backlog?.resent_by_command === true;
  const fleet = fleetOf(cluster, status, servers);
  showHeader(status, version);
  showBanner(collectNotices(status, servers, fleet));
  showUnsent(status, servers, unsent, failures);
  showServers(servers, status, cluster);
  showFleet(fleet);
  showFailures(failures, status);
}

// shownData is the result of the last refresh, or undefined if that has failed.
let shownData;
let lookingUp = false, lookupRequested = false;

// redraw shows the data, asks Orthanc about the rows that are open, and adds what it has learned. A
// slow Orthanc thus delays only the links and the details of studies.
async function redraw() {
  if (!shownData) return;
  showAll(shownData);
  lookupRequested = lookingUp;
  if (lookingUp) return;
  lookingUp = true;
  const failures = shownItems('failures');
  const hasJobs = failures.some((failure) => failure.job_id);
  const learned = isSidecar ? [] : [
    // With resendsByCommand, only Orthanc can tell that a waiting study has been deleted.
    await lookUpStudies(shownItems('unsent').map((entry) => entry.study).filter(Boolean), showsStudyDetails || resendsByCommand),
    await lookUpStudies(failures.map((failure) => failure.study_id).filter(Boolean), true), // A deleted study gets no link.
  ];
  if (hasJobs) await lookUpJobs();
  lookingUp = false;
  if (lookupRequested) redraw();
  else if (shownData && (hasJobs || learned.includes(true))) showAll(shownData);
}

// clearPage removes the instance's data after a logout, or when the session has ended.
function clearPage() {
  byId('confirm').close();
  for (const element of document.querySelectorAll('#support, #leave, section:not(#banner)')) element.hidden = true;
  for (const element of document.querySelectorAll('tbody, #doctor ul, #unsent-panels, #failure-groups, #about, #question, #explanation, #caution, #resend-text, .result')) element.replaceChildren();
  setText(byId('instance'), 'orthanc-oauth');
  instanceNow = 0;
  showsStudyDetails = false;
  followedResend = undefined;
  knownStudies.clear();
}

function showUnreachable(error) {
  if (error instanceof AccessDenied) {
    clearPage();
    showBanner([{level: 'idle', text: 'This instance requires a login.', do: 'log in again', words: ['For a sidecar, run ', {command: 'orthanc-oauth ui --sidecar'}, ' on its machine to get a new link.']}]);
    return;
  }
  showBanner([{
    level: 'bad', text: 'This instance is not responding.', words: error instanceof RouteError ? error.message : '',
    do: 'check that it is running' + (instanceNow ? '. The data below is from ' + formatTime(instanceNow) : ''),
  }]);
}

let polling = false, pollRequested = false, pollTimer;

// poll refreshes the page and schedules the next refresh. It pauses while the page is hidden. If it
// is called during a refresh, another follows at once, so that the effect of an action appears.
async function poll() {
  clearTimeout(pollTimer);
  pollRequested = polling;
  if (polling || document.hidden) return;
  polling = true;
  const earlierResults = Array.from(shownResults);
  const data = await fetchAll().catch((error) => error);
  polling = false;
  pollTimer = setTimeout(poll, pollRequested ? 0 : pollIntervalMs);
  const wasStale = document.body.classList.contains('stale');
  document.body.classList.toggle('stale', data instanceof Error);
  shownData = data instanceof Error ? undefined : data;
  if (!shownData) return showUnreachable(data);
  if (wasStale) recoveries++;
  removeOutdatedResults(earlierResults, data);
  redraw();
}

document.addEventListener('visibilitychange', poll);
poll();
