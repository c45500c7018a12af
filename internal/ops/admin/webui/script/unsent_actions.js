
// This file resends, drops or acknowledges unsent studies.

// describeSelection names the studies that an action will affect, with their current number.
function describeSelection(selection, {studies, total, snapshot}) {
  const destination = selection.server && selection.server !== 'unknown' ? ' for ' + selection.server : '';
  if (selection.study === 'unknown') return selection.state + ' images from unknown studies' + destination;
  const limit = snapshot?.total < total ? 'the oldest ' + formatCount(snapshot.total) + ' of ' : '';
  if (!selection.study) return limit + countEntries(studies, total, selection.state + ' ') + destination;
  const accession = showsStudyDetails && knownStudies.get(selection.study)?.accession;
  return 'study ' + shortID(selection.study) + (accession ? ' (accession ' + accession + ')' : '') + destination;
}

// describeOtherArchives says what this instance knows of the other archives. It leaves out the servers that are choices of the dialog.
function describeOtherArchives({server, study}, {also_unsent: alsoUnsent = {}, queued_for: queuedFor = []}) {
  const others = (shownData?.servers || []).filter(({name}) => name !== server && !(study && Object.hasOwn(alsoUnsent, name)));
  const namesOf = (isWanted) => listNames(others.filter(isWanted).map(({name}) => name));
  const isQueuing = ({name}) => queuedFor.includes(name);
  const hasPassed = ({forward}) => study && forward?.working && !forward.more; // Only then would queuedFor name the server.
  const queuing = namesOf(isQueuing);
  const forwarding = namesOf((other) => other.forward && !hasPassed(other) && !isQueuing(other));
  const unknown = namesOf((other) => !isQueuing(other));
  const unsent = study ? [] : Object.entries(alsoUnsent).map(([name, count]) => formatCount(count) + ' for ' + name);
  const withhold = forThisInstance('orthanc-oauth unsent drop --study ' + study + ' --withhold');
  return [
    queuing && ['Forward has queued this study for ' + queuing + '. To withhold it from every server, run ', withhold, '.'],
    forwarding && 'This drop does not stop Forward for ' + forwarding + '.',
    unsent.length > 0 && 'These studies are unsent for other servers too, and can still be sent there: ' + listNames(unsent) + '.',
    unknown && 'This instance does not know whether ' + (study ? 'the study has' : 'the studies have') + ' reached ' + unknown + '.',
  ].filter(Boolean).map((sentence, i) => [i > 0 && ' ', sentence]);
}

// describeLeftOut says how many studies of a resend the rules keep back.
function describeLeftOut({server, study}, {left_out: leftOut = 0, more_may_be_left_out: mayBeMore}) {
  if (leftOut === 0) return mayBeMore ? 'The server\'s rules may keep some of these images back.' : '';
  const studies = study ? 'this study' : (mayBeMore ? 'at least ' : '') + countStudies(leftOut);
  const override = forThisInstance('orthanc-oauth unsent resend --server ' + serverArgument(server) + ' --study ' + (study || 'STUDY'));
  return ['The server\'s rules keep back ' + studies + '. To override them, run ', override, '.'];
}

// describeDropped says how many studies of a resend an earlier drop keeps back.
function describeDropped({studies}) {
  const dropped = studies.filter((entry) => entry.dropped).length;
  return dropped > 0 && 'An earlier drop keeps back images of ' + countStudies(dropped) + '. ';
}

// explainDrop says what a drop does. An upload can begin while the dialog is open, so it never promises that nothing arrives.
function explainDrop(selection, studies) {
  return [
    studies.some((entry) => entry.sending) && 'Some of these images are being sent now, and may still arrive. ',
    'This instance will begin no further upload of the missing images, and this list will no longer show them. ',
    studies.some((entry) => entry.hold === 'refused') && 'Rejected images are only given up, so this does not keep back the other images of their study. ',
    selection.study && selection.state === 'waiting' ? 'This withholds the whole study from that server, including later images. ' :
      'This withholds no study from that server. An earlier withholding and the server\'s rules stay in force, and later images are sent unless those keep them back. ',
    'A user or a site\'s own script can still send the study, and a drop cannot stop an upload that has begun. Nothing is deleted from Orthanc.',
  ];
}

// needsQuestion reports whether an action takes studies out of the list, or sends held ones.
const needsQuestion = (action, {state}) => action !== 'resend' || state === 'held';

function confirmUnsentAction(action, selection, list) {
  const explanation = {
    resend: [selection.study && asSentence(list.studies[0].cause) + ' ', 'The images go to the address that is configured now, without any HTTP headers of the original job.'],
    drop: explainDrop(selection, list.studies),
    acknowledge: selection.state === 'unchecked' ? 'Images may be missing from the archive, and nothing will say so any more. The command resend can check that.' :
      'The archive has not confirmed these images, and this list will no longer show them.',
  }[action];
  const details = action === 'drop' ? {
    caution: describeOtherArchives(selection, list.snapshot),
    title: 'The study is unsent for other servers too, and a drop withholds it where it is waiting. Also drop it for:',
    choices: selection.study ? Object.keys(list.snapshot.also_unsent || {}).sort() : [],
  } : {caution: action === 'resend' && [describeDropped(list), describeLeftOut(selection, list.snapshot)]};
  return askToConfirm(capitalize(action) + ' ' + describeSelection(selection, list) + '?', explanation, capitalize(action), details);
}

// hasLeft returns a function that reports whether a refresh has found none of the selected studies unsent. A study
// that has failed again may be in another state.
const hasLeft = ({server, study, state}) => ({unsent: {panels, total, error}}) => {
  const isComplete = !error && sum(panels.map((panel) => panel.total)) >= total;
  const mayHaveStudy = (panel) => panel.studies.length < panel.total || panel.studies.some((entry) => entry.study === study);
  return isComplete && !panels.some((panel) => (!server || panel.server === server) && (study ? mayHaveStudy(panel) : panel.state === state));
};

// followedResend is the server and the study of a resend whose outcome the page has yet to show.
let followedResend;

// followResend shows what has become of that study. The counts of a resend may include other studies, and a
// study that somebody drops leaves the list too, so only the counts and the list together prove a success.
async function followResend() {
  const followed = followedResend;
  const list = followed && await queryUnsent({study: followed.study}).catch(() => undefined);
  if (!list || followed !== followedResend) return;
  const name = describeSelection(followed, list), entries = list.studies.filter((entry) => entry.server === followed.server);
  if (entries.some((entry) => entry.sending)) return;
  followedResend = undefined;
  const isUnsent = entries.length > 0, hasFailed = list.backlog.progress?.failed !== 0;
  let outcome = hasFailed ? 'has ended, and the study has left the list.' : 'succeeded.';
  if (isUnsent) outcome = (hasFailed ? 'failed. ' : 'has ended, but images of the study are still unsent. ') + asSentence(entries[0].cause);
  showResult(byId('unsent-result'), 'The resend of ' + name + ' ' + outcome, {isError: isUnsent, isOutdated: isUnsent ? hasLeft(followed) : undefined});
}

const adviceIfTooLate = 'Studies that have left the list have probably been sent. Check the archive.';

// describeBegunResend says how many of the studies with the given name a resend has begun to send.
function describeBegunResend({studies, progress, left_held: leftHeld, left_to_command: leftToCommand}, name) {
  const isPartial = leftHeld || leftToCommand;
  if (studies > 0) return 'the resend of ' + (isPartial ? formatCount(studies) + ' of ' : '') + name + ' has begun';
  if (leftHeld || !isResendRunning(progress)) return 'no study to resend';
  return 'the resend of ' + (leftToCommand ? 'the queue of Forward' : name) + ' has begun';
}

// describeUnsentResult describes the result of an action on the studies of a list. The notes of
// a drop come first, because they say which images can still be sent.
function describeUnsentResult(result, selection, list) {
  const {status, summary, outcome, studies, left_queued: leftQueued = 0, left_uncounted: leftUncounted = 0, notes = [], notes_do: advice = [], mentions} = result;
  if (status === 'acknowledged') return summary;
  if (status === 'resent') return [describeBegunResend(result, describeSelection(selection, list)), ...notes].map(asSentence).join(' ');
  const text = [...notes.flatMap((note, i) => [note, advice[i]]), outcome].map(asSentence).join(' ');
  if (studies === 0 && !leftQueued) throw new RouteError(text + ' ' + adviceIfTooLate);
  const counted = Math.min(list.snapshot.total, new Set(list.studies.map((entry) => entry.study)).size);
  const haveSomeLeft = studies + leftQueued + leftUncounted < counted;
  return [haveSomeLeft && 'Some studies left the list before the drop, and have probably been sent. Check the archive. ', setApart(text, mentions)];
}

async function actOnUnsent(action, selection) {
  const asksFirst = needsQuestion(action, selection);
  const list = await queryUnsent(asksFirst ? {...selection, snapshot: ''} : selection);
  if (asksFirst) {
    const advice = action === 'acknowledge' ? '' : adviceIfTooLate;
    if (!list.snapshot) throw Object.assign(new RouteError('Nothing was done, because the list has changed. ' + advice), {status: 404});
    if (action === 'resend' && list.snapshot.left_out === list.total) return ['Nothing was sent. ', describeLeftOut(selection, list.snapshot)];
    if (!await confirmUnsentAction(action, selection, list)) return '';
    selection.snapshot = list.snapshot.id;
  }
  if (action === 'drop' && selectedChoices().length > 0) selection.also_for = selectedChoices();
  const result = await postAction('unsent/' + action, selection);
  const isOneResend = action === 'resend' && result.studies === 1 && !result.left_uncounted && list.total === 1 && list.studies[0].study;
  if (!isOneResend) return describeUnsentResult(result, selection, list);
  followedResend = list.studies[0];
  return 'Resending ' + describeSelection(followedResend, list) + '\u2026';
}

function runUnsentAction(action, selection) {
  // An error which says that the studies have left the list must stay.
  const isErrorOutdated = (data, error) => action === 'resend' && error.status !== 404 && hasLeft(selection)(data);
  runAction(byId('unsent'), byId('unsent-result'), '', () => {
    followedResend = undefined;
    return actOnUnsent(action, selection);
  }, {maxLength: Infinity, isErrorOutdated});
}

// A button acts on the study of its row, on its panel, or else on all waiting studies.
onButton(byId('unsent'), (button) => {
  const action = button.dataset.act;
  if (!action) return;
  const entry = button.closest('li')?.item;
  const panel = button.closest('.panel')?.item;
  const selection = panel ? selectionOf(panel) : {state: 'waiting'};
  if (entry) selection.study = entry.study || 'unknown';
  runUnsentAction(action, selection);
});
