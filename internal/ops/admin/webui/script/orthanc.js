
// This file reads from Orthanc's own routes, with the user's login. Patient data thus never passes
// through the admin routes, and Orthanc's access rules apply to it.

const maxConcurrentLookups = 4; // A long list must not occupy Orthanc's HTTP threads.
const maxKnownStudies = 5000;
const deletionCheckMs = 60 * 1000; // An instance that cannot submit jobs does not notice a deletion, so the page looks again.

const getFromOrthanc = (path) => getJSON('../' + path);

// orthancURL returns the URL of one of Orthanc's own paths.
const orthancURL = (path, fragment = '') => new URL('../../' + path + location.search + fragment, pageURL).href;

// explorer2Path is the path of Orthanc Explorer 2 below Orthanc's root. It is "" if that plugin is
// not available, and undefined until the page has needed it.
let explorer2Path;

async function findExplorer2() {
  try {
    if (!(await getFromOrthanc('plugins')).includes('orthanc-explorer-2')) return '';
    const {RootUri: root} = await getFromOrthanc('plugins/orthanc-explorer-2'); // It is missing if the plugin is disabled.
    return /^\.\.\/([\w./-]+)$/.exec(root)?.[1] || '';
  } catch {
    return ''; // The user may not list the plugins.
  }
}

// knownStudies holds the result of each lookup, by Orthanc's id.
const knownStudies = new Map();

async function lookUpStudy(id) {
  try {
    const tags = (await getFromOrthanc('studies/' + encodeURIComponent(id))).MainDicomTags;
    return {uid: tags.StudyInstanceUID, accession: tags.AccessionNumber, date: tags.StudyDate};
  } catch (error) {
    if (error instanceof AccessDenied) return {problem: 'No permission', isUnavailable: true};
    return error.status === 404 ? {problem: 'Not in Orthanc', isUnavailable: true, isMissing: true} : {problem: 'Lookup failed'};
  }
}

// lookUpStudies looks up the studies that are shown, if the caller requires that or their links need it.
// It reports whether it has learned anything.
async function lookUpStudies(ids, isRequired) {
  if (ids.length === 0) return false;
  const isFirst = explorer2Path === undefined;
  explorer2Path ??= await findExplorer2();
  if (!isRequired && !explorer2Path) return isFirst;
  if (knownStudies.size > maxKnownStudies) knownStudies.clear();
  const isDue = (id) => !knownStudies.has(id) || resendsByCommand && instanceNow - knownStudies.get(id).knownAt > deletionCheckMs;
  const queue = Array.from(new Set(ids)).filter(isDue);
  const hasWork = queue.length > 0;
  await Promise.all(Array.from({length: maxConcurrentLookups}, async () => {
    for (let id; (id = queue.shift());) knownStudies.set(id, {...await lookUpStudy(id), knownAt: instanceNow});
  }));
  return isFirst || hasWork;
}

// studyURL returns the URL of a study in Orthanc Explorer 2, or else in Orthanc Explorer. It returns ""
// if no link would work. Explorer 2 selects a study by its UID, not by Orthanc's id.
function studyURL(id) {
  const study = knownStudies.get(id);
  if (!id || explorer2Path === undefined || study?.isUnavailable) return '';
  if (!explorer2Path) return orthancURL('app/explorer.html', '#study?uuid=' + encodeURIComponent(id));
  return study?.uid ? orthancURL(explorer2Path, '#/filtered-studies?StudyInstanceUID=' + encodeURIComponent(study.uid) + '&expand=study') : '';
}

// existingJobs holds the ids of the jobs that Orthanc still has. By default, it keeps ten finished ones.
let existingJobs = new Set();

async function lookUpJobs() {
  existingJobs = new Set(await getFromOrthanc('jobs').catch(() => []));
}

const jobURL = (id) => existingJobs.has(id) ? orthancURL('jobs/' + encodeURIComponent(id)) : '';
