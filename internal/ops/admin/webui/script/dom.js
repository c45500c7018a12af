
// This file updates the document. All external data is inserted as plain text, through setText.

const maxTextLength = 600;
const resultShownMs = 2 * 60 * 1000; // An old result must not pass for the current state.

const byId = (id) => document.getElementById(id);
const fieldOf = (row, name) => row.querySelector('[data-is="' + name + '"]');

// sanitize truncates a text, and replaces control characters, invisible characters and
// bidirectional overrides.
function sanitize(text, maxLength = maxTextLength) {
  text = String(text);
  if (text.length > maxLength) text = text.slice(0, maxLength) + '\u2026';
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, '\ufffd');
}

// asCode returns a command in code type. Each word and each part of a path is an element, so a line
// cannot break at a hyphen.
function asCode(command) {
  const code = document.createElement('code');
  const words = command.match(/ |\/?[^ /]+\/?|\//g);
  code.append(...words.map((word) => word === ' ' ? word : Object.assign(document.createElement('span'), {textContent: word})));
  return code;
}

// setText sets the text of an element. That may be a list of parts, of which {command} appears in code type.
// It skips an unchanged text, which a screen reader would announce again.
function setText(element, text, maxLength = maxTextLength) {
  const parts = [text].flat(Infinity).filter(Boolean), texts = parts.map((part) => sanitize(part.command ?? part, maxLength));
  if (element.textContent !== texts.join('')) element.replaceChildren(...texts.map((part, i) => parts[i].command ? asCode(part) : part));
}

// setLink sets the target of a link. Without a URL, the link becomes plain text.
function setLink(link, url) {
  if (url) link.href = url;
  else link.removeAttribute('href');
}

// fillRow sets the texts of a row, by the data-is attributes of its elements.
function fillRow(row, texts) {
  for (const name in texts) setText(fieldOf(row, name), texts[name]);
}

// updateRows makes a container show one copy of a template for each item. It reuses existing rows,
// so that the focus and the selection are preserved. Each row keeps its item in row.item.
function updateRows(container, template, items, keyOf, showRow) {
  const focused = document.activeElement;
  const focusedIndex = Array.from(container.children).findIndex((row) => row.contains(focused));
  const unused = new Set(container.children), byKey = new Map(Array.from(unused, (row) => [row.key, row]));
  items.forEach((item, i) => {
    const key = keyOf(item, i);
    const row = unused.delete(byKey.get(key)) ? byKey.get(key) : byId(template).content.firstElementChild.cloneNode(true);
    Object.assign(row, {key, item});
    if (container.children[i] !== row) container.insertBefore(row, container.children[i] || null);
    showRow(row, item);
  });
  for (const row of unused) row.remove();
  if (focusedIndex < 0 || document.activeElement !== document.body) return;
  // If the focused row has left, its successor gets the focus, and not its button, which a second key press would trigger.
  const successor = container.children[focusedIndex] || container.lastElementChild || container.closest('section');
  const target = focused.isConnected ? focused : successor.querySelector(':scope > summary') || successor;
  if (target.tabIndex < 0) target.setAttribute('tabindex', '-1');
  target.focus({preventScroll: true});
}

// updateTable is like updateRows for the table of a section. It hides a section without items.
function updateTable(sectionId, template, items, keyOf, showRow) {
  updateRows(byId(sectionId).querySelector('tbody'), template, items, keyOf, showRow);
  byId(sectionId).hidden = items.length === 0;
}

// onButton calls a handler for clicks on the buttons in a container, also on those added later. It ignores
// the second click of a double click, because a fast action has ended by then, and would be repeated.
function onButton(container, handler) {
  container.addEventListener('click', (event) => {
    const button = event.target.closest('button');
    if (button && event.detail <= 1) handler(button);
  });
}

// shownResults holds the options of each result on the page, by its element.
const shownResults = new Map();

// showResult shows the result of an action for a while, or until isOutdated returns true for the data of a later
// refresh. Only such a text may be longer than usual, up to maxLength.
function showResult(element, text, {isError = false, isPending = false, isOutdated, maxLength} = {}) {
  clearTimeout(element.timer);
  shownResults.delete(element);
  element.classList.toggle('error', isError);
  setText(element, text, maxLength);
  if (!text || isPending) return;
  shownResults.set(element, {isOutdated});
  element.timer = setTimeout(() => showResult(element, ''), resultShownMs);
  if (element.querySelector('.close')) return;
  element.append(byId('close-result').content.firstElementChild.cloneNode(true));
  element.lastChild.addEventListener('click', (event) => {
    event.stopPropagation(); // It is none of the actions of its row.
    const container = element.parentElement.closest('tr, header, main');
    container.tabIndex = -1;
    container.focus({preventScroll: true});
    showResult(element, '');
  });
}

// removeOutdatedResults checks the results that were shown before the data was requested.
function removeOutdatedResults(earlierResults, data) {
  for (const [element, result] of earlierResults) {
    if (shownResults.get(element) === result && result.isOutdated?.(data)) showResult(element, '');
  }
}

// recoveries counts the signs that the instance works again: a successful action, or a refresh after a failed one.
let recoveries = 0;

// runAction marks an element as busy while an action runs, shows the text that the action returns
// or its error, and refreshes the page. It does nothing if the element is busy already. The options
// are those of showResult, and isErrorOutdated replaces isOutdated after a failure.
async function runAction(busyElement, resultElement, pendingText, action, {isErrorOutdated, ...options} = {}) {
  if (busyElement.hasAttribute('aria-busy')) return;
  busyElement.setAttribute('aria-busy', 'true');
  showResult(resultElement, pendingText, {isPending: true});
  try {
    const result = await action();
    showResult(resultElement, Array.isArray(result) ? result : asSentence(result), options);
    recoveries++;
  } catch (error) {
    const recoveriesBefore = recoveries;
    const hasRecovered = () => !isRouteResponse(error) && recoveries > recoveriesBefore;
    const isOutdated = (data) => hasRecovered() || (isErrorOutdated ?? options.isOutdated)?.(data, error);
    showResult(resultElement, setApart(describeError(error), error.mentions), {isError: true, isOutdated});
  }
  busyElement.removeAttribute('aria-busy');
  poll();
}

// askToConfirm shows a question in a dialog, and resolves to true if the user confirms it.
// Each of the choices gets a checkbox that is selected at first; see selectedChoices.
function askToConfirm(question, explanation, confirmLabel, {caution = '', title = '', choices = []} = {}) {
  const dialog = byId('confirm');
  byId('choices').hidden = choices.length === 0;
  setText(byId('choices-title'), title);
  byId('choice-list').replaceChildren(); // A reused row would keep the user's last answer.
  updateRows(byId('choice-list'), 'choice', choices, (name) => name, (row, name) => fillRow(row, {name}));
  setText(byId('question'), question);
  setText(byId('explanation'), explanation);
  setText(byId('caution'), caution);
  setText(byId('confirmed'), confirmLabel);
  dialog.returnValue = '';
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener('close', () => resolve(dialog.returnValue === 'confirmed'), {once: true}));
}

// selectedChoices returns the choices of the last dialog that the user has left selected.
const selectedChoices = () => Array.from(byId('choice-list').children).filter((row) => row.control.checked).map((row) => row.item);

onButton(byId('confirm'), (button) => byId('confirm').close(button.id));

// adviceShown holds the advice that already appears higher on the page.
const adviceShown = new Set();

// adviceOf returns some advice with its commands, unless the page shows the same already.
function adviceOf({do: advice, commands = [], mentions} = {}) {
  if (!advice || adviceShown.has(advice + commands)) return '';
  adviceShown.add(advice + commands);
  if (commands.length === 0) return setApart(asSentence(advice), mentions);
  return [setApart(capitalize(advice), mentions), commands.map((command, i) => [i === 0 ? ': ' : ', then ', forThisInstance(command)]), '.'];
}

// setApart returns a text for setText, in which the commands that it mentions appear in code type. It looks for the longest
// command first, because one can be the beginning of another.
function setApart(text, mentions = []) {
  const [command, ...others] = Array.from(new Set(mentions)).sort((a, b) => b.length - a.length);
  return command ? text.split(command).map((part, i) => [i > 0 && forThisInstance(command), setApart(part, others)]) : text;
}

// forThisInstance returns a command for setText. Without the flag, it would call Orthanc instead of a sidecar. The
// commands verify and send always call Orthanc, and reject the flag.
function forThisInstance(command) {
  const needsFlag = isSidecar && !/^orthanc-oauth (verify|send) /.test(command);
  return {command: command + (needsFlag ? ' --sidecar' : '')};
}
