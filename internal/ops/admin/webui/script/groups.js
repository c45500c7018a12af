
// This file shows groups of rows that have the same cause. A group is closed until the user opens it,
// and only an open group has rows.

const rowsPerStep = 50;

// groupBy returns the items in lists that have the same key, in the order of their first items.
function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = JSON.stringify(keyOf(item));
    if (!groups.has(key)) groups.set(key, Object.assign([], {key}));
    groups.get(key).push(item);
  }
  return Array.from(groups.values());
}

// describePeriod names the first and the last of some times.
function describePeriod(times) {
  const all = times.map(Date.parse);
  const first = formatTime(Math.min(...all));
  const last = formatTime(Math.max(...all));
  return first === last ? 'at ' + first : first + ' to ' + last;
}

// showGroupRows is like updateRows for the list of a group.
function showGroupRows(group, template, items, keyOf, showRow) {
  group.rowLimit ??= rowsPerStep;
  const shown = group.open ? items.slice(0, group.rowLimit) : [];
  updateRows(group.querySelector('ul'), template, shown, keyOf, showRow);
  const more = fieldOf(group, 'more');
  more.hidden = items.length <= group.rowLimit;
  setText(more, 'Show ' + Math.min(rowsPerStep, items.length - group.rowLimit) + ' more');
}

// shownItems returns the items of the open groups in a section.
const shownItems = (sectionId) => Array.from(byId(sectionId).querySelectorAll('.group li'), (row) => row.item);

// The event toggle does not bubble, so it is captured.
document.addEventListener('toggle', (event) => event.target.matches('.group') && redraw(), true);
onButton(document.body, (button) => {
  if (button.dataset.is !== 'more') return;
  button.closest('.group').rowLimit += rowsPerStep;
  redraw();
});
