
// This file shows the instances of the fleet.

const offlineKey = (member) => 'offline ' + member.address;

// fleetOf returns the offline instances and then the others, starting with those that have problems.
function fleetOf(cluster, status) {
  const online = (cluster.members || []).map((member) => {
    const sending = member.self ? status.sending.state : member.sending; // The member list may lag behind.
    return {...member, level: levelOfSending(sending), label: sendingLabels.get(sending) || 'Online'};
  });
  online.sort((a, b) => levelRank[a.level] - levelRank[b.level] || a.name.localeCompare(b.name, 'en', {numeric: true}));
  const offline = (cluster.offline || []).filter((member) => !isDismissed(offlineKey(member), Date.parse(member.since)));
  return offline.map((member) => ({...member, offline: true, level: 'bad', label: 'Offline since ' + formatTime(member.since)})).concat(online);
}

function fleetNotices(fleet) {
  const notices = [], namesOf = (members) => listNames(members.map((member) => member.name || member.address));
  const offline = fleet.filter((member) => member.offline);
  if (offline.length > 0) {
    notices.push({
      level: 'warning',
      text: namesOf(offline) + (offline.length === 1 ? ' has been offline since ' + formatTime(offline[0].since) + '.' : ' are offline.'),
      do: 'unless you stopped ' + (offline.length === 1 ? 'it' : 'them') + ' on purpose, check the service and the gossip port (TCP and UDP)',
      dismiss: () => dismiss(offline.map(offlineKey)),
    });
  }
  const failing = fleet.filter((member) => !member.offline && !member.self && levelRank[member.level] < levelRank.good);
  if (failing.length > 0) {
    notices.push({
      level: 'warning',
      text: namesOf(failing) + (failing.length === 1 ? ' has' : ' have') + ' a problem with sending.',
      do: 'open the page of each affected instance for the cause',
    });
  }
  return notices;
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
