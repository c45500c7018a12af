
// This file runs the doctor and downloads the support bundle.

const findingStates = new Map([['wrong', {level: 'bad', label: 'Problem'}], ['note', {level: 'idle', label: 'Note'}], ['right', {level: 'good', label: 'OK'}]]);

function showFindings(list, findings) {
  updateRows(list, 'finding', findings, (_, i) => i, (row, finding) => {
    const {level, label} = finding.off ? {level: 'idle', label: 'Off'} : findingStates.get(finding.state) || findingStates.get('note');
    row.dataset.level = level;
    fillRow(row, {
      state: label, name: finding.name, group: finding.group === finding.name ? '' : finding.group,
      seen: finding.minor ? finding.brief : finding.seen, do: finding.do && !finding.minor ? 'Fix: ' + finding.do : '',
    });
  });
}

// doctorNotices returns a warning while the report on the page shows a problem.
function doctorNotices() {
  const problems = byId('doctor').hidden ? 0 : byId('doctor-findings').querySelectorAll('[data-level=bad]').length;
  if (problems === 0) return [];
  return [{level: 'warning', text: 'The doctor found ' + plural(problems, 'problem') + '.', do: 'follow the advice in its report below, then choose Run doctor again'}];
}

// runDoctor lists the problems and the notes. The checks that passed are collapsed.
async function runDoctor() {
  const report = (await getJSON('doctor', actionTimeoutMs)).data;
  const findings = (report.groups || []).flatMap((group) => group.findings.map((finding) => ({...finding, group: group.name})));
  const [problems, notes, passed] = ['wrong', 'note', 'right'].map((state) => findings.filter((finding) => finding.state === state));
  setText(byId('doctor-summary'), [
    (problems.length > 0 ? plural(problems.length, 'problem') : 'No problems') + ' found at ' + formatTime(report.time) + '.',
    report.cached && ' This repeats the checks from a moment ago. To check again, choose Run doctor in a few seconds.',
  ]);
  showFindings(byId('doctor-findings'), problems.concat(notes));
  setText(byId('doctor-passed-count'), plural(passed.length, 'check') + ' passed');
  showFindings(byId('doctor-passed'), passed);
  byId('doctor').hidden = false;
  byId('doctor').focus();
}

// downloadBundle fetches the file instead of linking to it, so that an error appears on the page.
async function downloadBundle() {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(await requestRoute('bundle', {timeoutMs: actionTimeoutMs}, (response) => response.blob()));
  link.download = 'orthanc-oauth-' + byId('instance').textContent.replace(/[^\w.-]/g, '_').slice(0, 63) + '.tar.gz';
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), actionTimeoutMs);
  return 'The bundle ' + link.download + ' contains host names and client ids, but no secrets, tokens or patient data';
}

// logOut leaves it to the next refresh to clear the page.
async function logOut() {
  await postAction('ui/leave').catch((error) => {
    if (error.status !== 401) throw new RouteError('You are still logged in. ' + describeError(error));
  });
}

for (const [id, action] of [['run-doctor', runDoctor], ['download-bundle', downloadBundle]]) {
  onButton(byId(id), () => runAction(byId('support'), byId('support-result'), 'Running the checks. This takes up to 15 seconds\u2026', action));
}
onButton(byId('leave'), (button) => runAction(button, byId('support-result'), '', logOut));
byId('close-doctor').addEventListener('click', () => {
  byId('doctor').hidden = true;
  byId('run-doctor').focus();
  poll();
});
