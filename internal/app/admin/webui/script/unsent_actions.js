
// This file resends, drops or acknowledges unsent studies.

// describeSelection names the studies that an action will affect, with their current number.
function describeSelection(selection, {studies, total}) {
  const destination = selection.server && selection.server !== 'unknown' ? ' for ' + selection.server : '';
  if (selection.study === 'unknown') return 'lost images from unknown studies' + destination;
  if (!selection.study) return countEntries(studies, total, selection.state + ' ') + destination;
  const accession = showsStudyDetails && knownStudies.get(selection.study)?.accession;
  return 'study ' + shortID(selection.study) + (accession ? ' (accession ' + accession + ')' : '') + destination;
}

// findOtherServers returns the further servers for which the study of a selection is waiting or held. It asks
// the instance, because the page shows only a part of a long list.
async function findOtherServers({server, study}) {
  if (!study) return [];
  const {studies} = await queryUnsent({study});
  const others = studies.filter((entry) => entry.study === study && entry.server && entry.server !== server && entry.state !== 'lost');
  return Array.from(new Set(others.map((entry) => entry.server))).sort();
}

// explainDrop says what a drop does. An upload can begin while the dialog is open, so it never promises that nothing arrives.
function explainDrop(selection, studies) {
  const takesQueued = selection.state === 'waiting' && shownData?.servers.some((server) => server.name === selection.server && server.forward);
  return [
    studies.some((entry) => entry.sending) && 'Some of these images are being sent now, and may still arrive. ',
    'No further upload of the missing images will begin, and this list will no longer show them. ',
    takesQueued && 'That includes any further images of the study that are due. ',
    'A drop cannot stop an upload that has begun. Nothing is deleted from Orthanc.',
    isSidecar && [' The commands verify and send leave a study out only if you drop it with ', forThisInstance('orthanc-oauth unsent drop --study STUDY'), ' instead.'],
  ];
}

// confirmUnsentAction asks before studies leave the list, and before held studies are sent.
async function confirmUnsentAction(action, selection, list) {
  if (action === 'resend' && selection.state !== 'held') return true;
  const explanation = {
    resend: [selection.study && list.total > 0 && asSentence(list.studies[0].cause) + ' ', 'The images go to the address that is configured now, without any HTTP headers of the original job.'],
    drop: explainDrop(selection, list.studies),
    acknowledge: 'The archive has not confirmed these images, and this list will no longer show them.',
  }[action];
  const choices = action === 'drop' ? await findOtherServers(selection) : [];
  const title = 'The study is listed for other servers too. Also drop it for:';
  return askToConfirm(capitalize(action) + ' ' + describeSelection(selection, list) + '?', explanation, capitalize(action), {title, choices});
}

// followedResend is the server and the study of a resend whose outcome the page has yet to show.
let followedResend;

// followResend shows what has become of that study. The counts of a resend may include other studies, and a
// study that somebody drops leaves the list too, so only the counts and the list together prove a success.
async function followResend() {
  const followed = followedResend;
  const list = followed && await queryUnsent({study: followed.study}).catch(() => undefined);
  if (!list || followed !== followedResend) return;
  const name = describeSelection(followed, list), entries = list.studies.filter((entry) => entry.server === followed.server);
  if (entries.some((entry) => entry.sending)) return showResult(byId('unsent-result'), 'Resending ' + name + '\u2026');
  followedResend = undefined;
  const isListed = entries.length > 0, hasFailed = list.backlog.progress?.failed !== 0;
  let outcome = hasFailed ? 'has ended, and the study is no longer listed.' : 'succeeded.';
  if (isListed) outcome = (hasFailed ? 'failed. ' : 'has ended, but images of the study are still listed. ') + asSentence(entries[0].cause);
  showResult(byId('unsent-result'), 'The resend of ' + name + ' ' + outcome, {isError: isListed});
}

// describeUnsentResult describes the result of an action on the studies with the given name. The notes of
// a drop come first, because they say which images can still be sent.
function describeUnsentResult({status, summary, outcome, studies, progress, left_queued: leftQueued, notes = [], notes_do: advice = []}, name) {
  if (status === 'acknowledged') return summary;
  if (status === 'resent') {
    const hasBegun = studies > 0 || isResendRunning(progress);
    return [hasBegun ? 'the resend of ' + name + ' has begun' : 'no study to resend', ...notes].map(asSentence).join(' ');
  }
  const text = [...notes.flatMap((note, i) => [note, advice[i]]), outcome].map(asSentence).join(' ');
  if (studies === 0 && !leftQueued) throw new RouteError(text + ' Studies that have left the list have probably been sent. Check the archive.');
  return text;
}

async function actOnUnsent(action, selection) {
  const list = await queryUnsent(selection);
  if (!await confirmUnsentAction(action, selection, list)) return '';
  if (action === 'drop' && selectedChoices().length > 0) selection.also_for = selectedChoices();
  const result = await postAction('unsent/' + action, selection);
  const isOneResend = action === 'resend' && result.studies === 1 && list.total === 1 && list.studies[0].study;
  if (!isOneResend) return describeUnsentResult(result, describeSelection(selection, list));
  followedResend = list.studies[0];
  return 'Resending ' + describeSelection(followedResend, list) + '\u2026';
}

// A button acts on the study of its row, on its panel, or else on all waiting studies.
onButton(byId('unsent'), (button) => {
  const action = button.dataset.act;
  if (!action) return;
  const entry = button.closest('li')?.item;
  const panel = button.closest('.panel')?.item;
  const selection = panel ? selectionOf(panel) : {state: 'waiting'};
  if (entry) selection.study = entry.study || 'unknown';
  runAction(byId('unsent'), byId('unsent-result'), '', () => {
    followedResend = undefined;
    return actOnUnsent(action, selection);
  }, Infinity);
});
