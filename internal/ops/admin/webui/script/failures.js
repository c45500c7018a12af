
// This file shows the recent failures, grouped by server and cause.

const maxFailuresShown = 200;

const operationNouns = new Map([
  ['STOW', ['upload']], ['QIDO', ['query', 'queries']], ['WADO', ['retrieval']], ['DELETE', ['deletion']], ['UPS', ['worklist request']],
]);

const discardStates = new Map([
  ['dropped', {level: 'idle', label: 'Dropped', note: 'The study was dropped from the unsent studies, so no further upload was started.'}],
  ['acknowledged', {level: 'idle', label: 'Loss acknowledged', note: 'The archive never confirmed these images, and they could not be resent.'}],
]);

// describeResolution says why a failure counts as resolved. Without the study, the instance cannot
// tell whether the images of a failed upload were sent again.
function describeResolution(failure) {
  if (failure.operation !== 'STOW') return 'Later requests succeeded.';
  return failure.study_id ? 'These images are no longer unsent.' : 'Later uploads succeeded. Check that these images were sent again.';
}

function stateOfFailure(failure, status) {
  if (failure.may_have_arrived) return {level: 'warning', label: 'May have arrived', note: 'An upload was under way, which a drop cannot stop. Check the archive.'};
  if (discardStates.has(failure.discarded)) return discardStates.get(failure.discarded);
  if (failure.resolved) return {level: 'good', label: 'Resolved', note: describeResolution(failure)};
  if (failure.operation === 'STOW' && failure.half !== 'caller' && isWorkingOffBacklog(situationOf(status, failure.server))) {
    return {level: 'idle', label: 'Earlier', note: 'Uploads work again, and the waiting studies are being sent.'};
  }
  return {level: 'bad', label: failure.unsent ? 'Unsent' : 'Failed'};
}

function showFailure(row, failure) {
  const sent = failure.size_bytes >= 1e5 ? megabytes(failure.sent_bytes) + ' of ' + megabytes(failure.size_bytes) + ' MB sent' : '';
  fillRow(row, {time: formatAge(failure.time), id: failure.study_id && shortID(failure.study_id), sent, said: failure.said ? 'Message from the archive: ' + failure.said : ''});
  fieldOf(row, 'id').title = sanitize(failure.study_id || '');
  fieldOf(row, 'time').title = formatTime(failure.time, 'medium');
  // The job and the study become known shortly after the failure.
  setLink(fieldOf(row, 'study'), failure.discarded !== 'acknowledged' && studyURL(failure.study_id));
  setLink(fieldOf(row, 'job'), jobURL(failure.job_id));
}

function showFailureGroup(group, failures, status) {
  const [newest] = failures;
  const {level, label, note} = stateOfFailure(newest, status);
  group.dataset.level = level;
  fillRow(group, {
    state: label,
    count: plural(failures.length, ...(operationNouns.get(newest.operation) || ['request'])) + ' to ' + newest.server,
    cause: newest.may_have_arrived ? 'Dropped: ' + listNames(Array.from(new Set(failures.map((failure) => shortID(failure.study_id))))) + '.' : asSentence(newest.cause),
    do: note || !isAdvisedInBanner(situationOf(status, newest.server), newest.cause) && adviceOf(newest),
    period: describePeriod(failures.map((failure) => failure.time)),
  });
  showGroupRows(group, 'failure', failures, (failure) => failure.request_id + failure.time + failure.study_id, showFailure);
}

function showFailures(failures, status) {
  const groups = groupBy(failures, (failure) => [failure.server, failure.operation, failure.may_have_arrived || failure.cause, stateOfFailure(failure, status)]);
  updateRows(byId('failure-groups'), 'failure-group', groups, (group) => group.key, (row, group) => showFailureGroup(row, group, status));
  byId('failures').hidden = groups.length === 0;
}
