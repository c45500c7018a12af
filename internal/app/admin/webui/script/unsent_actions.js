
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

// findOtherServers returns the further servers for which the study of a selection is waiting or held. It asks
// the instance, because the page shows only a part of a long list.
async function findOtherServers({server, study}) {
  if (!study) return [];
  const {studies} = await queryUnsent({study});
  const others = studies.filter((entry) => entry.study === study && entry.server && entry.server !== server && entry.state !== 'lost');
  return Array.from(new Set(others.map((entry) => entry.server))).sort();
}

// confirmUnsentAction asks before studies leave the list, and before held studies are sent.
async function confirmUnsentAction(action, selection, entry) {
  if (action === 'resend' && selection.state !== 'held') return true;
  const takesQueued = selection.state === 'waiting' && shownData?.servers.some((server) => server.name === selection.server && server.forward);
  const explanation = {
    resend: (entry ? asSentence(entry.cause) + ' ' : '') + 'The images go to the address that is configured now, without any HTTP headers of the original job.',
    drop: 'The missing images will not be sent to the archive, and this list will no longer show them. ' +
        (takesQueued ? 'That includes any further images of the study that are due. ' : '') + 'Nothing is deleted from Orthanc.' +
        (isSidecar ? ' The commands verify and send leave a study out only if you drop it with orthanc-oauth unsent drop --study STUDY --sidecar instead.' : ''),
    acknowledge: 'The archive has not confirmed these images, and this list will no longer show them.',
  }[action];
  const choices = action === 'drop' ? await findOtherServers(selection) : [];
  const title = 'The study is listed for other servers too. Also drop it for:';
  return askToConfirm(capitalize(action) + ' ' + await describeSelection(selection) + '?', explanation, capitalize(action), {title, choices});
}

// describeUnsentResult describes the result of an action. It leaves out that a resend has begun,
// because the progress shows that and stays up to date. The notes of a drop come first, because they say
// which images can still be sent.
function describeUnsentResult({status, summary, outcome, studies, progress, notes = [], notes_do: advice = []}) {
  if (outcome) return [...notes.flatMap((note, i) => [note, advice[i]]), outcome].map(asSentence).join(' ');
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
    if (action === 'drop' && selectedChoices().length > 0) selection.also_for = selectedChoices();
    return describeUnsentResult(await postAction('unsent/' + action, selection));
  }, Infinity);
});
