
// This file shows the instances of the fleet.

const offlineKey = (member) => 'offline ' + member.address;

// fleetOf returns the offline instances and then the others, starting with those that have problems.
function fleetOf(cluster, status, servers) {
  // The member list may lag behind this instance, and has no state for a single failed upload.
  const hasFailedUpload = ['yes', 'unknown'].includes(status.sending.state) && servers.some(({state}) => state === 'last_failed');
  const ownState = hasFailedUpload ? 'last_failed' : status.sending.state;
  const online = (cluster.members || []).map((member) => ({...member, ...describeMember(member, member.self ? ownState : member.sending)}));
  online.sort((a, b) => levelRank[a.level] - levelRank[b.level] || a.name.localeCompare(b.name, 'en', {numeric: true}));
  const offline = (cluster.offline || []).filter((member) => !isDismissed(offlineKey(member), Date.parse(member.since)));
  return offline.map((member) => ({...member, offline: true, level: 'bad', label: 'Offline since ' + formatTime(member.since)})).concat(online);
}

// describeMember returns the level and the label of an instance that is online.
function describeMember({self, flags, attention}, state) {
  const cannotSend = levelOfSending(state) === 'bad';
  if (attention) return {level: cannotSend || flags?.lost ? 'bad' : 'warning', label: capitalize(attention)};
  if (cannotSend && flags?.may_be_over) return {level: 'idle', label: sendingLabels.get('may_be_over')};
  if (!self && !flags && state === 'yes') return {level: 'idle', label: 'Sending; unsent studies unknown'};
  return {level: levelOfSending(state), label: sendingLabels.get(state) || 'Online'};
}

// withOfflineDismissal lets the user dismiss the notice about offline instances. It returns undefined once
// that has happened for all of them.
function withOfflineDismissal(notice, fleet) {
  if (notice.kind !== 'peer_offline') return notice;
  const offline = fleet.filter((member) => member.offline);
  return offline.length > 0 ? {...notice, dismiss: () => dismiss(offline.map(offlineKey))} : undefined;
}

// memberPageURL returns the URL of another instance's page. For an instance on the same machine, it
// uses the host name with which this page was opened.
function memberPageURL(member, self) {
  const [, scheme, host, rest] = /^(https?:\/\/)([\w.:[\]-]+)(:\d+\/dicomweb-oauth\/ui\/)$/.exec(member.page) || [];
  const machine = (address) => address.replace(/:\d+$/, '');
  return scheme && scheme + (machine(member.address) === machine(self.address) ? location.hostname : host) + rest;
}

function showFleet(fleet) {
  const self = fleet.find((member) => member.self);
  updateTable('members', 'member', fleet, (member) => member.id || member.address, (row, member) => {
    row.dataset.level = member.level;
    fillRow(row, {
      name: member.name, self: member.self ? 'this instance' : '', state: member.label, address: member.address,
      version: member.version, rtt: member.rtt_ms ? member.rtt_ms.toFixed(1) + ' ms' : '',
    });
    setLink(fieldOf(row, 'name'), !member.self && memberPageURL(member, self));
  });
}
