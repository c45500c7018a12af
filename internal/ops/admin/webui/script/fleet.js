
// This file shows the instances of the fleet.

const offlineKey = (member) => 'offline ' + member.address;

// fleetOf returns the offline instances and then the others, starting with those that have problems.
function fleetOf(cluster, status, servers) {
  const online = (cluster.members || []).map((member) => ({...member, ...member.self ? describeSelf(member, status, servers) : describePeer(member, status)}));
  online.sort((a, b) => levelRank[a.level] - levelRank[b.level] || a.name.localeCompare(b.name, 'en', {numeric: true}));
  const offline = (cluster.offline || []).filter((member) => !isDismissed(offlineKey(member), Date.parse(member.since)));
  const level = (member) => levelOf(noticeOfPeer(member, status));
  return offline.map((member) => ({...member, offline: true, level: level(member), label: 'Offline since ' + formatTime(member.since)})).concat(online);
}

// noticeOfPeer returns the most urgent notice about another instance.
const noticeOfPeer = ({address}, {situation = []}) => situation.find(({peers}) => peers?.some((peer) => peer.address === address));

// describeSelf returns the level and the label of this instance. Its entry in the member list may lag behind its notices.
function describeSelf({attention}, status, servers) {
  const notice = status.situation?.find(({kind, level}) => !kind.startsWith('peer_') && ['error', 'warning'].includes(level));
  const [worst] = byUrgency(servers, status);
  const state = notice && worst && noticeOfServer(worst, status) ? worst.state : status.sending.state;
  return {level: levelOf(notice, state), label: notice && capitalize(attention) || sendingLabels.get(state) || 'Online'};
}

// describePeer returns the level and the label of another instance that is online.
function describePeer(member, status) {
  const {attention, flags, sending} = member;
  if (!attention && !flags && sending === 'yes') return {level: 'idle', label: 'Sending; unsent studies unknown'};
  const state = flags?.may_be_over ? 'may_be_over' : sending;
  return {level: levelOf(noticeOfPeer(member, status), attention || state), label: capitalize(attention) || sendingLabels.get(state) || 'Online'};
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
