
// This file lists the studies that have not arrived. A panel holds the studies of one server in one
// state, which is what an action can select. Within a panel, they are grouped by their cause.

const maxPanelQueries = 20; // It bounds the requests of one refresh for each state.
const maxOpenStudies = 3; // A list that is no longer than this is open from the start.
const maxUnsentLimit = 500; // The route returns no more entries at once.
const finishedResendShownMs = 10 * 60 * 1000;

const unsentStates = new Map([
  ['lost', {level: 'bad', label: 'Lost'}], ['held', {level: 'warning', label: 'Held'}], ['waiting', {level: 'warning', label: 'Waiting'}],
]);

let showsStudyDetails = false;

const countBacklog = (backlog) => backlog ? backlog.waiting.studies + backlog.held.studies + backlog.lost.studies : 0;
const studiesAre = (n) => countStudies(n) + (n === 1 ? ' is' : ' are');

// lostStudiesAre does not count the entries without a study, because each may stand for many studies.
function lostStudiesAre({studies, unknown_studies: unknown}) {
  if (!unknown) return studiesAre(studies);
  return (studies > unknown ? countStudies(studies - unknown) + ' and images' : 'Images') + ' from unknown studies are';
}

const jobsBeingRead = (n) => plural(n, 'failed job is', 'failed jobs are') + ' still being read.';

// describeEmptyList says what it means that no study is listed. A sidecar has no backlog.
function describeEmptyList(backlog) {
  const verify = ' To compare Orthanc with the archive, run orthanc-oauth verify SERVER.';
  if (!backlog || backlog.tracks_failed_jobs === false) return 'This instance has no list of unsent studies.' + verify;
  if (backlog.jobs_being_read > 0) return jobsBeingRead(backlog.jobs_being_read) + ' The studies will appear here.';
  return 'No study is listed as unsent.' + verify;
}

// describeResending says who resends waiting studies. A server with Forward needs no setting for that.
function describeResending(backlog, servers) {
  if (backlog.automatic) return 'resending is automatic once the cause is fixed';
  const forwarding = servers.filter((server) => server.forward).map((server) => server.name);
  const exception = forwarding.length > 0 ? ', except for ' + listNames(forwarding) : '';
  return 'automatic resending is off' + exception + '. Choose Resend below once the cause is fixed';
}

function backlogNotices({backlog, uptime_seconds: uptime}, servers) {
  if (!backlog) return [];
  const {waiting, held, lost, untracked_jobs: untracked} = backlog, notices = [];
  if (lost.studies > 0) {
    notices.push({
      level: 'bad', text: lostStudiesAre(lost) + ' lost and can no longer be resent.',
      do: (lost.unknown_studies > 0 ? 'run orthanc-oauth verify SERVER, and ' : '') + 'check whether the archive has the images. If not, send them again from their source. Then choose Acknowledge below',
    });
  }
  if (held.studies > 0) {
    notices.push({level: 'warning', text: studiesAre(held.studies) + ' held for your decision.', do: 'read the cause below, then choose Resend or Drop'});
  }
  if (waiting.studies > 0) {
    notices.push({
      level: 'warning', text: studiesAre(waiting.studies) + ' waiting to be resent.', do: describeResending(backlog, servers),
    });
  }
  if (backlog.jobs_being_read > 0) {
    notices.push({level: 'warning', text: jobsBeingRead(backlog.jobs_being_read), do: 'the list of unsent studies is incomplete until that has finished'});
  }
  const untrackedKey = 'untracked ' + untracked;
  if (untracked > 0 && !isDismissed(untrackedKey, instanceNow - 1000 * uptime)) {
    notices.push({
      level: 'warning', text: plural(untracked, 'upload job') + ' failed and cannot be resent from here.',
      do: "find the failed jobs in Orthanc and send their studies again. Resending needs version 1.18 or newer of Orthanc's DICOMweb plugin",
      dismiss: () => dismiss([untrackedKey]),
    });
  }
  return notices;
}

async function queryUnsent(selection) {
  return (await getJSON('unsent?' + new URLSearchParams(selection))).data;
}

// An empty server or study would select all others too, so it is named as unknown.
const selectionOf = ({server, state}) => ({server: server || 'unknown', state});

// fetchPanels returns the panels, the most urgent first. The route returns only the oldest 500 entries.
// With more, each panel is requested separately, so that its total is right and none is left out.
async function fetchPanels(backlog, servers) {
  const list = await queryUnsent({});
  const panels = [];
  for (const state of unsentStates.keys()) {
    const entries = list.studies.filter((entry) => entry.state === state);
    if (list.total === list.studies.length) {
      panels.push(...groupBy(entries, (entry) => entry.server).map((studies) => ({server: studies[0].server, state, studies, total: studies.length})));
    } else if (backlog[state].studies > 0) {
      panels.push(...await fetchLargePanels(state, servers));
    }
  }
  return {panels, total: list.total};
}

async function fetchLargePanels(state, servers) {
  const list = await queryUnsent({state});
  const names = new Set([...list.studies.map((entry) => entry.server), ...servers.map((server) => server.name)]);
  const panels = [];
  for (const server of Array.from(names).slice(0, maxPanelQueries)) {
    if (sum(panels.map((panel) => panel.total)) >= list.total) break;
    const {studies, total} = await queryUnsent(selectionOf({server, state}));
    if (total > 0) panels.push({server, state, studies, total});
  }
  return panels;
}

// fetchUnsent calls the route only if there is something to list, because it reads Orthanc's database.
// A failure must not hide the rest of the page.
async function fetchUnsent(backlog, servers) {
  if (countBacklog(backlog) === 0) return {panels: [], total: 0};
  return fetchPanels(backlog, servers).catch((error) => ({panels: [], total: 0, error}));
}

function showUnsent(backlog, {panels, total, error}, servers, failures) {
  const section = byId('unsent'), isEmpty = countBacklog(backlog) === 0;
  const showsProgress = showResendProgress(backlog && backlog.progress, panels.flatMap((panel) => panel.studies));
  const limitations = (backlog?.limitations || []).map(({text, do: advice}) => asSentence(text) + ' ' + asSentence(advice)).join(' ');
  const hasNews = showsProgress || limitations !== '' || backlog?.jobs_being_read > 0 || byId('unsent-result').textContent !== '';
  section.hidden = isEmpty && !hasNews;
  setText(byId('unsent-limits'), limitations);
  updateRows(byId('unsent-panels'), 'panel', panels, (panel) => panel.state + ' ' + panel.server, (element, panel) => {
    showPanelHead(element, panel, servers.find((server) => server.name === panel.server));
    showCauses(element, panel, failures, total <= maxOpenStudies);
  });
  const unlisted = total - sum(panels.map((panel) => panel.total));
  let note = unlisted > 0 ? studiesAre(unlisted) + ' not shown. To list all, run orthanc-oauth unsent --wide.' : '';
  if (isEmpty) note = describeEmptyList(backlog);
  setText(byId('unsent-note'), error ? describeError(error) : note);
  byId('resend-all').hidden = panels.filter((panel) => panel.state === 'waiting').length < 2;
  byId('study-details').hidden = !panels.some((panel) => panel.studies.some((entry) => entry.study));
  setText(byId('study-details'), (showsStudyDetails ? 'Hide' : 'Show') + ' accession numbers');
}

// countEntries does not count the entries without a study, because each may stand for many studies.
function countEntries(entries, total = entries.length, kind = '') {
  const unknown = entries.filter((entry) => !entry.study).length;
  const known = plural(total - unknown, kind + 'study', kind + 'studies');
  if (unknown === 0) return known;
  return (total > unknown ? known + ' and ' : kind) + 'images from unknown studies';
}

function describeNextAttempt(studies) {
  if (studies.some((entry) => entry.sending)) return 'resending now';
  const times = studies.filter((entry) => entry.next_attempt).map((entry) => Date.parse(entry.next_attempt));
  if (times.length === 0) return '';
  const seconds = (Math.min(...times) - instanceNow) / 1000;
  return seconds >= 1 ? 'next attempt in ' + formatDuration(seconds) : 'the next attempt is due';
}

function showPanelHead(element, {server: name, state, studies, total}, server) {
  const {level, label} = unsentStates.get(state);
  const isComplete = total === studies.length;
  const images = sum(studies.map((entry) => entry.instances));
  const queued = state === 'waiting' && server && isQueueBlocked(server) ? 'in addition, ' + countQueued(server.forward) + ' queued' : '';
  element.dataset.level = level;
  fillRow(element, {
    state: label,
    title: countEntries(studies, total) + ' for ' + (name || 'an unknown server'),
    facts: capitalize([isComplete && images > 0 && plural(images, 'image'), describeNextAttempt(studies), queued].filter(Boolean).join(' \u00b7 ')),
    partial: isComplete ? '' : 'Only the oldest ' + formatCount(studies.length) + ' are shown. To list all, run orthanc-oauth unsent --wide.',
  });
  for (const button of element.querySelectorAll('.panel > * > [data-act]')) {
    const action = button.dataset.act;
    button.hidden = !isOffered(action, state);
    const asksFirst = action !== 'resend' || state === 'held';
    setText(button, capitalize(action) + (state === 'lost' ? '' : ' ' + countStudies(total)) + (asksFirst ? '\u2026' : ''));
    button.classList.toggle('primary', !asksFirst);
  }
  element.querySelector('footer').hidden = state === 'lost' && isComplete;
}

const isOffered = (action, state) => (action === 'acknowledge') === (state === 'lost');

// adviceForCause returns the fix for waiting studies, the decision that held ones need, or how to
// identify lost ones.
function adviceForCause({state, server, cause, do: advice}, failures) {
  if (state === 'waiting') return failures.find((failure) => failure.server === server && failure.cause === cause && !failure.resolved)?.do;
  return state === 'held' ? advice : 'if Orthanc no longer has a study, compare the archive with your RIS or modalities for the time of the failure';
}

function showCauses(element, panel, failures, startsOpen) {
  const groups = groupBy(panel.studies, (entry) => [entry.hold, entry.cause]).sort((a, b) => b.length - a.length);
  updateRows(fieldOf(element, 'causes'), 'cause', groups, (entries) => entries.key, (group, entries) => {
    if (group.rowLimit === undefined) group.open = startsOpen;
    fillRow(group, {
      count: entries[0].study ? countStudies(entries.length) : 'Unknown',
      cause: asSentence(entries[0].cause),
      do: adviceIfNew(adviceForCause(entries[0], failures)),
      period: 'failed ' + describePeriod(entries.map((entry) => entry.since)),
    });
    showGroupRows(group, 'study', entries, (entry) => entry.study, showUnsentEntry);
  });
}

const shortID = (study) => study ? study.slice(0, 17) : 'Unknown study';

// describeStudy returns what identifies a study to the staff of a hospital, once the user has asked for it.
function describeStudy(id) {
  if (!showsStudyDetails || !id) return {accession: '', date: ''};
  const study = knownStudies.get(id) || {problem: 'Loading\u2026'};
  if (study.problem) return {accession: study.problem, date: ''};
  return {
    accession: study.accession ? 'Accession ' + study.accession : 'No accession number',
    date: study.date ? 'Study date ' + study.date.replace(/^(\d{4})(\d\d)(\d\d)$/, '$1-$2-$3') : 'No study date',
  };
}

function showUnsentEntry(row, entry) {
  fillRow(row, {
    study: shortID(entry.study),
    ...describeStudy(entry.study),
    images: entry.unknown_jobs > 0 ? plural(entry.unknown_jobs, 'job') : plural(entry.instances, 'image'),
    age: entry.sending ? 'resending now' : 'failed ' + formatDuration(entry.age_seconds) + ' ago',
  });
  setLink(fieldOf(row, 'study'), entry.state !== 'lost' && studyURL(entry.study));
  fieldOf(row, 'study').title = sanitize(entry.study || '');
  for (const button of row.querySelectorAll('button')) {
    button.hidden = !isOffered(button.dataset.act, entry.state);
    button.setAttribute('aria-label', sanitize(capitalize(button.dataset.act) + ': ' + shortID(entry.study) + ' for ' + entry.server));
  }
}

byId('study-details').addEventListener('click', () => {
  showsStudyDetails = !showsStudyDetails;
  knownStudies.clear(); // This also repeats the lookups that have failed.
  for (const group of byId('unsent').querySelectorAll('.group')) group.open ||= showsStudyDetails;
  redraw();
});

// showResendProgress shows a resend that is running or began recently, and reports whether there is one.
// A finished resend is not shown above studies that have failed since it began.
function showResendProgress(progress, studies) {
  const started = Date.parse(progress?.started);
  const isCurrent = instanceNow - started < finishedResendShownMs && !studies.some((entry) => Date.parse(entry.since) > started);
  const isRunning = progress?.remaining > 0 || progress?.jobs_being_read > 0;
  const shown = isRunning || progress?.requested > 0 && isCurrent;
  byId('resend-progress').hidden = !shown;
  if (!shown) return false;
  Object.assign(byId('resend-bar'), {max: progress.requested, value: progress.requested - progress.remaining, hidden: progress.remaining === 0});
  const counts = [formatCount(progress.confirmed) + ' of ' + plural(progress.requested, 'image') + ' confirmed'];
  if (progress.already_present > 0) counts.push(formatCount(progress.already_present) + ' already in the archive');
  if (progress.failed > 0) counts.push(formatCount(progress.failed) + ' failed');
  const reading = progress.jobs_being_read > 0 ? jobsBeingRead(progress.jobs_being_read) + ' ' : '';
  const heading = isRunning ? 'Resending: ' : 'Resend finished (started ' + formatTime(started) + '): ';
  setText(byId('resend-text'), (heading + counts.join(', ') + '. ' + reading + asSentence(progress.error)).trim());
  return true;
}
