
// This file shows the recent failures.

const maxFailuresShown = 20;

const operationLabels = new Map([['STOW', 'Upload'], ['QIDO', 'Query'], ['WADO', 'Retrieval'], ['DELETE', 'Deletion'], ['UPS', 'Worklist request']]);

// describeResolution says why a failure counts as resolved. Without the study, the instance cannot
// tell whether the images of a failed upload were sent again.
function describeResolution(failure) {
  if (failure.operation !== 'STOW') return 'Later requests succeeded.';
  return failure.study_id ? 'Later uploads succeeded, and this study is no longer listed as undelivered.' : 'Later uploads succeeded. Check that these images were sent again.';
}

function showFailure(row, failure) {
  const [level, label] = failure.resolved ? ['good', 'Resolved'] : ['bad', failure.unsent ? 'Not delivered' : 'Failed'];
  row.dataset.level = level;
  fillRow(row, {
    time: formatAge(failure.time),
    state: label,
    server: failure.server,
    what: operationLabels.get(failure.operation) || 'Request',
    sent: failure.size_bytes >= 1e5 ? megabytes(failure.sent_bytes) + ' of ' + megabytes(failure.size_bytes) + ' MB sent' : '',
    cause: asSentence(failure.cause),
    said: failure.said ? 'Message from the archive: ' + failure.said : '',
    do: failure.resolved ? describeResolution(failure) : adviceIfNew(failure.do),
  });
  fieldOf(row, 'time').title = new Date(failure.time).toLocaleString();
  // The job and the study become known shortly after the failure.
  setLink(fieldOf(row, 'study'), studyURL(failure.study_id));
  setLink(fieldOf(row, 'job'), failure.job_id && orthancURL('jobs/' + encodeURIComponent(failure.job_id)));
}

function showFailures(failures) {
  updateTable('failures', 'failure', failures, (failure) => failure.request_id + failure.time, showFailure);
}
