
// This file lists the studies that have not arrived. A panel holds the studies of one server in one
// state, which is what an action can select. Within a panel, they are grouped by their cause.

const maxPanelQueries = 20; // It bounds the requests of one refresh for each state.
const maxOpenStudies = 3; // A list that is no longer than this is open from the start.
const maxUnsentLimit = 500; // The route returns no more entries at once.

const unsentStates = new Map([
  ['lost', {level: 'bad', label: 'Lost'}], ['held', {level: 'warning', label: 'Held'}], ['waiting', {level: 'warning', label: 'Waiting'}],
  ['unchecked', {level: 'warning', label: 'Unchecked'}],
]);

let showsStudyDetails = false;
let resendsByCommand = false; // Only the command resend sends the entries that have an id.
let isSidecar = false; // Orthanc's own routes are not at this address.

const countBacklog = (backlog) => backlog ? sum(Array.from(unsentStates.keys(), (state) => backlog[state].studies)) : 0;
const studiesAre = (n) => countStudies(n) + (n === 1 ? ' is' : ' are');

const atLeast = (entries) => entries.some((entry) => entry.incomplete) ? 'at least ' : '';

const jobsBeingRead = (n) => plural(n, 'failed job is', 'failed jobs are') + ' still being read.';

// describeEmptyList says what it means that the list is empty.
function describeEmptyList(backlog, servers) {
  const server = servers.length === 1 && /^\w[\w.-]*$/.test(servers[0].name) ? servers[0].name : 'SERVER';
  const verify = [' To compare Orthanc with the archive, run ', {command: 'orthanc-oauth verify ' + server + ' --since 7d'}];
  if (backlog?.jobs_being_read > 0) return jobsBeingRead(backlog.jobs_being_read) + ' The studies will appear here.';
  return ['This instance knows of no unsent study.', verify, isSidecar ? ' on Orthanc\'s machine.' : '.'];
}

function jobsBeingReadNotice(backlog) {
  if (!backlog?.jobs_being_read) return undefined;
  return {level: 'idle', text: jobsBeingRead(backlog.jobs_being_read), do: 'the list of unsent studies is incomplete until that has finished'};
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

const describeLimitations = (backlog) => (backlog?.limitations || []).map(({text, do: advice}) => asSentence(text) + ' ' + asSentence(advice)).join(' ');

// isDeleted reports whether the page has found that Orthanc no longer has a study that would otherwise be resent. An entry
// with study_uid may have another ID in Orthanc.
const isDeleted = (entry) => Boolean(entry.id) && !entry.study_uid && knownStudies.get(entry.study)?.isMissing === true;

// serverArgument returns a placeholder for a name that a shell would need in quotes.
const serverArgument = (server) => /^\w[\w.-]*$/.test(server) ? server : 'SERVER';

// describeCommands names the commands that take the place of the buttons Resend and Drop.
function describeCommands({server, state, studies}, areAllDeleted) {
  if (!studies.some((entry) => entry.id)) return '';
  if (areAllDeleted) return 'If the archive needs a deleted study, have it sent again from its source. Otherwise, drop it.';
  const name = serverArgument(server);
  const command = (words) => forThisInstance('orthanc-oauth ' + words);
  if (state === 'unchecked') return ['To compare Orthanc with the archive, run ', command('resend ' + name), '.'];
  if (studies.every((entry) => entry.hold === 'left_out')) return ''; // A resend would override the rules.
  const oneStudy = '--server ' + name + ' --study STUDY';
  const onlyHeld = studies.some((entry) => entry.hold === 'refused') ? ' --state held' : ''; // The study's waiting images are good.
  return [
    'To resend, run ', command(state === 'held' ? 'unsent resend ' + oneStudy : 'resend ' + name), '. ',
    'To see the accession numbers, and which studies Orthanc no longer has, run ', command('unsent --details --server ' + name), '. ',
    'A deleted study stays here until it is sent again from its source, or dropped.',
    isSidecar && [' To drop a study, run ', command('unsent drop ' + oneStudy + onlyHeld), ', with ', {command: '--force'}, ' if it was deleted.'],
  ];
}

const adviseToListAll = () => [' To list all, run ', forThisInstance('orthanc-oauth unsent --wide'), '. '];

function showUnsent(status, servers, {panels, total, error}, failures) {
  const {backlog} = status;
  const section = byId('unsent'), isEmpty = countBacklog(backlog) === 0;
  const showsProgress = showResendProgress(backlog?.progress);
  const limitations = describeLimitations(backlog);
  const hasNews = showsProgress || limitations !== '' || backlog?.jobs_being_read > 0 || byId('unsent-result').textContent !== '';
  section.hidden = isEmpty && !hasNews;
  setText(byId('unsent-limits'), limitations);
  updateRows(byId('unsent-panels'), 'panel', panels, (panel) => panel.state + ' ' + panel.server, (element, panel) => {
    const situation = situationOf(status, panel.server);
    showPanelHead(element, panel, situation);
    showCauses(element, panel, situation, failures, total <= maxOpenStudies);
  });
  const unlisted = total - sum(panels.map((panel) => panel.total));
  let note = unlisted > 0 ? [studiesAre(unlisted) + ' not shown.', adviseToListAll()] : '';
  if (isEmpty) note = describeEmptyList(backlog, servers);
  setText(byId('unsent-note'), error ? describeError(error) : note);
  const waiting = panels.filter((panel) => panel.state === 'waiting' && isOffered('resend', 'waiting', panel.studies));
  byId('resend-all').hidden = waiting.length < 2;
  byId('resend-all').classList.toggle('primary', waiting.some((panel) => needsResend(panel.studies)));
  byId('study-details').hidden = isSidecar || !panels.some((panel) => panel.studies.some((entry) => entry.study));
  setText(byId('study-details'), (showsStudyDetails ? 'Hide' : 'Show') + ' accession numbers');
}

// countEntries does not count the entries without a study, because each may stand for many studies.
function countEntries(entries, total = entries.length, kind = '') {
  const unknown = entries.filter((entry) => !entry.study).length;
  const known = plural(total - unknown, kind + 'study', kind + 'studies');
  if (unknown === 0) return known;
  return (total > unknown ? known + ' and ' : kind) + 'images from unknown studies';
}

// needsResend reports whether one of the waiting studies is sent only on request.
const needsResend = (studies) => studies.some((entry) => !entry.id && !entry.next_attempt && !entry.sending);

// describeLabels names the labels of studies, because Orthanc Explorer 2 shows them without their archive.
function describeLabels(studies) {
  const labels = Array.from(new Set(studies.map((entry) => entry.label).filter(Boolean)));
  return labels.length > 0 ? 'Label in Orthanc: ' + labels.join(', ') : '';
}

function describeNextAttempt(studies) {
  if (studies.some((entry) => entry.sending)) return 'an attempt is under way';
  const times = studies.filter((entry) => entry.next_attempt).map((entry) => Date.parse(entry.next_attempt));
  if (times.length === 0) return '';
  const seconds = (Math.min(...times) - instanceNow) / 1000;
  return seconds >= 1 ? 'next attempt in ' + formatDuration(seconds) : 'the next attempt is due';
}

function showPanelHead(element, {server: name, state, studies, total}, situation) {
  const isComplete = total === studies.length;
  const areAllDeleted = isComplete && studies.every(isDeleted);
  const {level, label} = areAllDeleted ? {level: 'bad', label: 'Deleted'} : unsentStates.get(state);
  const images = sum(studies.map((entry) => entry.instances));
  const about = (kind) => state === 'waiting' ? situation.find((notice) => notice.kind === kind) : undefined;
  const hasQueued = state === 'waiting' && !isSidecar && !about('forward_off'); // The studies of Forward are dropped one by one.
  element.dataset.level = about('catching_up') ? 'idle' : level;
  fillRow(element, {
    state: label,
    title: capitalize(countEntries(studies, total)) + ' for ' + (name || 'an unknown server'),
    facts: capitalize([isComplete && images > 0 && atLeast(studies) + plural(images, 'image'), describeNextAttempt(studies)].filter(Boolean).join(' \u00b7 ')),
    labels: describeLabels(studies),
    command: describeCommands({server: name, state, studies}, areAllDeleted),
    partial: [!isComplete && ['Only the oldest ' + formatCount(studies.length) + ' are shown.', adviseToListAll()], about('list_full')?.text],
  });
  for (const button of element.querySelectorAll('.panel > * > [data-act]')) {
    const action = button.dataset.act;
    button.hidden = !isOffered(action, state, studies) || action === 'drop' && hasQueued;
    const asksFirst = needsQuestion(action, {state});
    const count = action === 'resend' ? total - studies.filter((entry) => !canResend(entry)).length : total;
    const isOptional = !asksFirst && !needsResend(studies);
    setText(button, isOptional ? 'Try now' : capitalize(action) + (action === 'acknowledge' ? '' : ' ' + countStudies(count)) + (asksFirst ? '\u2026' : ''));
    button.classList.toggle('primary', !asksFirst && !isOptional);
  }
  const footer = element.querySelector('footer');
  footer.hidden = footer.querySelector('button').hidden && fieldOf(element, 'partial').textContent === '';
}

// canResend reports whether the button Resend can send an entry. Only a command sends an entry with an id, or overrides a drop.
const canResend = (entry) => !entry.id && !entry.dropped && entry.hold !== 'server_removed';

// isImpossible reports whether no button can perform an action. A sidecar cannot record a drop in Orthanc.
const isImpossible = (action, entries) => action === 'resend' ? !entries.some(canResend) : action === 'drop' && isSidecar;

const isOffered = (action, state, entries) => (action === 'acknowledge') === ['lost', 'unchecked'].includes(state) && !isImpossible(action, entries);

// adviceOnDropped names the page's own button, which the instance's advice cannot. A placeholder stands for one of several studies.
function adviceOnDropped([{server, study}, ...others]) {
  const argument = study && others.length === 0 ? study : 'STUDY';
  const undo = forThisInstance('orthanc-oauth unsent drop --study ' + argument + ' --undo --server ' + serverArgument(server));
  const withhold = forThisInstance('orthanc-oauth unsent drop --study ' + argument + ' --withhold --server ' + serverArgument(server));
  return [
    'Somebody may have dropped the study to withhold it. If you know that it belongs in the archive, run ', undo, ' and then the commands that it prints. ',
    isSidecar ? 'Otherwise run ' : 'Otherwise choose Drop, or run ', withhold, ' to skip its later images too.',
  ];
}

// adviceForCause returns the fix for waiting studies, the decision that held ones need, or how to
// identify lost ones. A cause that is over needs no fix.
function adviceForCause(entries, situation, failures) {
  const [{state, server, cause, do: advice, mentions, commands, dropped}] = entries;
  if (state === 'unchecked') return ''; // The panel has the command.
  if (commands && situation.some((notice) => notice.kind === 'lost' && notice.commands)) return ''; // The banner has them.
  if (dropped) return adviceOnDropped(entries);
  if (commands || state === 'held') return adviceOf({do: advice, mentions});
  if (state === 'lost') return adviceOf({do: 'if Orthanc no longer has a study, compare the archive with your RIS or modalities for the time of the failure'});
  if (isWorkingOffBacklog(situation) || isAdvisedInBanner(situation, cause) || situation.some((notice) => awaitsRetry(notice) && notice.no_action)) return '';
  return adviceOf(failures.find((failure) => failure.server === server && failure.cause === cause && !failure.resolved));
}

// describeCause says why the studies of a group are unsent. The cause of a waiting study may be over, and
// that of a queued one was never its own.
function describeCause({state, queued, cause}) {
  if (queued) return 'Queued during an outage.';
  return state === 'waiting' ? asSentence('last failure: ' + cause) : asSentence(cause);
}

// describeEvent names what has happened to a study at the time from which its age is counted.
const describeEvent = ({queued, gap}) => queued ? 'due' : gap ? 'noticed' : 'failed';

// describeSender says how a waiting study is sent, for a panel in which only some studies need the command resend.
function describeSender(entry) {
  if (entry.id) return ['Not sent automatically. Run ', forThisInstance('orthanc-oauth resend ' + serverArgument(entry.server)), '.'];
  return entry.queued || !needsResend([entry]) ? 'Sent automatically when the archive works.' : 'Not sent automatically. Use Resend.';
}

function showCauses(element, panel, situation, failures, startsOpen) {
  const isMixed = panel.state === 'waiting' && panel.studies.some((entry) => entry.id) && panel.studies.some((entry) => !entry.id);
  const senderOf = (entry) => isMixed ? describeSender(entry) : '';
  const groups = groupBy(panel.studies, (entry) => [entry.hold, entry.dropped, describeCause(entry), senderOf(entry)]).sort((a, b) => b.length - a.length);
  updateRows(fieldOf(element, 'causes'), 'cause', groups, (entries) => entries.key, (group, entries) => {
    if (group.rowLimit === undefined) group.open = startsOpen;
    fillRow(group, {
      count: entries[0].study ? countStudies(entries.length) : 'Unknown',
      cause: describeCause(entries[0]),
      sender: senderOf(entries[0]),
      do: adviceForCause(entries, situation, failures),
      period: describeEvent(entries[0]) + ' ' + describePeriod(entries.map((entry) => entry.since)),
    });
    showGroupRows(group, 'study', entries, (entry) => entry.study, showUnsentEntry);
  });
}

const shortID = (study) => study ? study.slice(0, 17) : 'Unknown study';

// describeStudy returns what identifies a study to the staff of a hospital, once the user has asked for it.
function describeStudy({study: id, study_uid: mayHaveOtherID}) {
  if (!showsStudyDetails || !id) return {accession: '', date: ''};
  const study = knownStudies.get(id) || {problem: 'Loading\u2026'};
  if (study.isMissing && mayHaveOtherID) return {accession: 'Not found by this ID', date: ''};
  if (study.problem) return {accession: study.problem, date: ''};
  return {
    accession: study.accession ? 'Accession ' + study.accession : 'No accession number',
    date: study.date ? 'Study date ' + study.date.replace(/^(\d{4})(\d\d)(\d\d)$/, '$1-$2-$3') : 'No study date',
  };
}

function showUnsentEntry(row, entry) {
  const size = entry.unknown_jobs > 0 ? plural(entry.unknown_jobs, 'job') : atLeast([entry]) + plural(entry.instances, 'image');
  const age = entry.sending ? 'sending now' : describeEvent(entry) + ' ' + formatDuration(entry.age_seconds) + ' ago';
  row.dataset.level = isDeleted(entry) ? 'bad' : 'idle';
  fillRow(row, {
    study: shortID(entry.study),
    ...describeStudy(entry),
    images: entry.gap ? '' : size,
    age: isDeleted(entry) ? 'Deleted from Orthanc; cannot be resent' : age,
  });
  setLink(fieldOf(row, 'study'), entry.state !== 'lost' && studyURL(entry.study));
  fieldOf(row, 'study').title = sanitize(entry.study || '');
  for (const button of row.querySelectorAll('button')) {
    button.hidden = !isOffered(button.dataset.act, entry.state, [entry]);
    button.setAttribute('aria-label', sanitize(capitalize(button.dataset.act) + ': ' + shortID(entry.study) + ' for ' + entry.server));
  }
}

byId('study-details').addEventListener('click', () => {
  showsStudyDetails = !showsStudyDetails;
  setText(byId('question'), ''); // This and the result may have named an accession number.
  showResult(byId('unsent-result'), '');
  knownStudies.clear(); // This also repeats the lookups that have failed.
  for (const group of byId('unsent').querySelectorAll('.group')) group.open ||= showsStudyDetails;
  redraw();
});

const isResendRunning = (progress) => progress?.remaining > 0 || progress?.jobs_being_read > 0 || progress?.reading_queue === true;

// showResendProgress shows a running resend, and reports whether there is one. A finished one is not shown,
// because its counts cover only a part of what has been sent.
function showResendProgress(progress) {
  const isRunning = isResendRunning(progress);
  byId('resend-progress').hidden = !isRunning;
  if (!isRunning) return false;
  const isCounted = progress.remaining > 0 && !progress.reading_queue;
  Object.assign(byId('resend-bar'), {max: progress.requested, value: progress.requested - progress.remaining, hidden: !isCounted});
  const counts = [formatCount(progress.confirmed) + ' of ' + (progress.reading_queue ? 'at least ' : '') + plural(progress.requested, 'image') + ' confirmed'];
  if (progress.already_present > 0) counts.push(formatCount(progress.already_present) + ' already in the archive');
  if (progress.failed > 0) counts.push(formatCount(progress.failed) + ' failed');
  const sentences = ['Resending: ' + counts.join(', ') + '.'];
  if (progress.jobs_being_read > 0) sentences.push(jobsBeingRead(progress.jobs_being_read));
  if (progress.reading_queue) sentences.push('The queue of Forward is still being read.');
  setText(byId('resend-text'), [...sentences, asSentence(progress.error)].join(' ').trim());
  return true;
}
