
// This file resends, drops or acknowledges unsent studies.

// describeSelection names the studies that an action will affect, with their current number.
async function describeSelection(selection) {
  const destination = selection.server === 'unknown' ? '' : ' for ' + selection.server;
  if (selection.study === 'unknown') return 'lost images from unknown studies' + destination;
  if (selection.study) {
    const accession = showsStudyDetails && knownStudies.get(selection.study)?.accession;
    return 'study ' + shortID(selection.study) + (accession ? ' (accession ' + accession + ')' : '') + destination;
  }
  const {studies, total} = await queryUnsent(selection);
  return countEntries(studies, total, selection.state + ' ') + destination;
}

// confirmUnsentAction asks before studies leave the list, and before held studies are sent.
async function confirmUnsentAction(action, selection, entry) {
  if (action === 'resend' && selection.state !== 'held') return true;
  const takesQueued = selection.state === 'waiting' && shownData?.servers.some((server) => server.name === selection.server && server.forward);
  const explanation = {
    resend: (entry ? asSentence(entry.cause) + ' ' : '') + 'The images go to the address that is configured now, without any HTTP headers of the original job.',
    drop: 'The missing images will not be sent to the archive, and this list will no longer show them. ' +
        (takesQueued ? 'That includes any further images of the study that are due. ' : '') + 'Nothing is deleted from Orthanc.',
    acknowledge: 'The archive has not confirmed these images, and this list will no longer show them.',
  }[action];
  return askToConfirm(capitalize(action) + ' ' + await describeSelection(selection) + '?', explanation, capitalize(action));
}

// describeUnsentResult describes the result of an action. It leaves out that a resend has begun,
// because the progress shows that and stays up to date.
function describeUnsentResult({status, summary, studies, progress, notes = []}) {
  if (status !== 'resent') return summary;
  const isRunning = studies > 0 || isResendRunning(progress);
  return (isRunning ? notes : ['no study to resend', ...notes]).join('; ');
}

// A button acts on the study of its row, on its panel, or else on all waiting studies.
onButton(byId('unsent'), (button) => {
  const action = button.dataset.act;
  if (!action) return;
  const entry = button.closest('li')?.item;
  const panel = button.closest('.panel')?.item;
  const selection = panel ? selectionOf(panel) : {state: 'waiting'};
  if (entry) selection.study = entry.study || 'unknown';
  runAction(byId('unsent'), byId('unsent-result'), '', async () => {
    if (!await confirmUnsentAction(action, selection, entry)) return '';
    return describeUnsentResult(await postAction('unsent/' + action, selection));
  });
});
