package verify

import (
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
)

const (
	// imagePageSize is the largest limit that Azure accepts.
	imagePageSize = 200
	// maxForeignImages ends the paging through a study of which the archive lists far more images
	// than Orthanc has. It bounds the time and the memory for an archive whose pages never end.
	maxForeignImages = 100_000
	imageCountTag    = "00201208" // This is NumberOfStudyRelatedInstances.
	unknownCount     = -1
)

var (
	errIgnoredFilter = errors.New("the archive ignored the UID in the query")
	errMatchLacksUID = errors.New("a result of the archive has no UID")
	errUnusableUID   = errors.New("the study has a UID that cannot be used in a query")
	errNoImageListed = errors.New("the archive has the study, but lists none of its images, neither for the study nor by series; check whether it supports queries for images")
	// ErrOtherUIDs says that sending the missing images may add copies of them.
	ErrOtherUIDs = errors.New("the archive lacks images of the study, but has others in their place, with other UIDs: it assigns new UIDs, as for lossy compression, " +
		"or has an outdated version of the study, or a part of a series that Orthanc no longer has; look at the study in the archive first, " +
		"because sending it again can duplicate it, and send what it lacks with Orthanc Explorer")
)

// queryableUID also accepts the letters that some devices put into UIDs. It rejects characters that
// have a meaning in a query or a path, because the query could then match something else.
var queryableUID = regexp.MustCompile(`^[0-9A-Za-z][0-9A-Za-z._-]*$`)

// scope is a study, or one of its series, whose images the archive lists at one path.
type scope struct{ studyUID, seriesUID string }

func (s scope) query(kind queryKind, arguments map[string]string) query {
	path := "/studies/" + s.studyUID
	if s.seriesUID != "" {
		path += "/series/" + s.seriesUID
	}
	return query{queryForm{kind, s.seriesUID != ""}, path + "/instances", arguments}
}

func studyQuery(uid string) query {
	return query{queryForm{kind: studyByUID}, "/studies", map[string]string{"StudyInstanceUID": uid, "includefield": imageCountTag}}
}

// archive finds out which images a DICOMweb server lists. It starts with the cheapest way, and
// remembers for the other studies if only another way has worked.
type archive struct {
	queries *querier
	// sampleUIDs returns a few studies that the archive may have.
	sampleUIDs func(context.Context) []string

	bySeries      atomic.Bool // The archive does not list the images of a whole study.
	withoutOffset atomic.Bool // The archive rejects every page but the first.
	hasAnyStudy   atomic.Bool // The archive has listed one of the studies that findStudy was asked for.
	hadLastStudy  atomic.Bool // The archive has listed all images of the study before.
	controlSearch sync.Once
}

// findMissing returns those images of a study that the archive does not list, and the IDs of the patients under
// which it lists the study. These can be missing for a complete study, unless needsPatients is set. With
// ErrOtherUIDs, the images are those of the other series.
func (a *archive) findMissing(ctx context.Context, studyUID string, images []Image, needsPatients bool) (missing []Image, patients []string, err error) {
	// One query shows that a study is complete, and another one that it is absent. Its neighbour suggests which.
	if a.hadLastStudy.Load() && !needsPatients {
		if isComplete, err := a.listsAll(ctx, studyUID, images); isComplete || err != nil {
			return nil, nil, err
		}
	}
	defer func() { a.hadLastStudy.Store(err == nil && len(missing) == 0) }()
	patients, count, err := a.findStudy(ctx, studyUID)
	if err != nil {
		return nil, nil, err
	}
	if len(patients) == 0 {
		return images, nil, nil
	}
	missing, err = a.findMissingImages(ctx, studyUID, images, images, count)
	return missing, patients, err
}

// listsAll tries to find the images in the archive's list of their study, which saves the query for the study. If it
// returns false, they may still be there.
func (a *archive) listsAll(ctx context.Context, studyUID string, images []Image) (bool, error) {
	if a.bySeries.Load() || !a.queries.hasSucceeded(queryForm{kind: firstPage}) || !queryableUID.MatchString(studyUID) {
		return false, nil
	}
	listed := newListing()
	err := a.listImages(ctx, scope{studyUID: studyUID}, images, listed)
	if errors.Is(err, errRateLimit) || errors.Is(err, orthancrest.ErrTimeout) { // Any other failure may mean that the study is absent.
		return false, err
	}
	return err == nil && listed.hasAll(images), nil
}

// findUnlisted returns those of the sent images of a study that the archive does not list. It fails with
// ErrOtherUIDs only once the archive has something for every image, so that a study is not left half sent.
func (a *archive) findUnlisted(ctx context.Context, studyUID string, images, sent []Image) ([]Image, error) {
	if isComplete, err := a.listsAll(ctx, studyUID, sent); isComplete || err != nil {
		return nil, err
	}
	patients, count, err := a.findStudy(ctx, studyUID)
	if err != nil || len(patients) == 0 {
		return sent, err
	}
	listed, err := a.listWanted(ctx, studyUID, images, sent, count)
	if err != nil {
		return nil, err
	}
	unlisted := listed.unlisted(sent)
	if len(unlisted) > 0 && listed.hasReplacementForEach(images) {
		return nil, ErrOtherUIDs
	}
	return unlisted, nil
}

// findMissingImages returns those of the wanted images that the archive does not list. The study has the given
// images in Orthanc, and count images in the archive. With ErrOtherUIDs, the result has those of the other series.
func (a *archive) findMissingImages(ctx context.Context, studyUID string, images, wanted []Image, count int) ([]Image, error) {
	listed, err := a.listWanted(ctx, studyUID, images, wanted, count)
	if err != nil {
		return nil, err
	}
	return listed.findMissing(images, wanted)
}

// listWanted returns a listing of a study that has each wanted image, unless the archive provably lacks it.
func (a *archive) listWanted(ctx context.Context, studyUID string, images, wanted []Image, count int) (*listing, error) {
	listed, bySeries, err := a.listStudy(ctx, studyUID, images, count)
	if err != nil {
		return nil, err
	}
	// An archive may cap its results, ignore the offset or change the order between pages. The
	// list proves an absence only if it has as many images as the archive itself counts.
	isListComplete := !listed.isCut && count == len(listed.images)
	if count == unknownCount && !listed.isCut {
		count = len(listed.images)
	}
	if count == len(images) && !slices.ContainsFunc(images, listed.has) { // The series may have other UIDs too.
		return nil, ErrOtherUIDs
	}
	for _, i := range wanted {
		if !listed.has(i) && !isListComplete && !listed.emptySeries[i.seriesUID] {
			if err := a.findImage(ctx, studyUID, i, bySeries, listed); err != nil {
				return nil, err
			}
		}
	}
	return listed, nil
}

// findStudy returns the patient ID of each entry that the archive has for a study, and its number of
// images or unknownCount. An archive can have one study under several patients.
func (a *archive) findStudy(ctx context.Context, uid string) (patients []string, count int, err error) {
	if !queryableUID.MatchString(uid) {
		return nil, 0, errUnusableUID
	}
	q := studyQuery(uid)
	matches, err := a.queries.send(ctx, q)
	if mayMeanNoMatch(err) {
		a.controlSearch.Do(func() { a.findControlStudy(ctx) })
		err = a.queries.confirmNoMatch(ctx, q.form, err)
	}
	if err != nil {
		return nil, 0, err
	}
	if slices.ContainsFunc(matches, func(m match) bool { return m.StudyUID.text() != uid }) {
		return nil, 0, errIgnoredFilter
	}
	for _, m := range matches {
		patients = append(patients, m.PatientID.text())
		a.hasAnyStudy.Store(true)
	}
	for _, m := range matches {
		number, err := strconv.Atoi(m.ImageCount.text())
		if err != nil {
			return patients, unknownCount, nil
		}
		count += number
	}
	return patients, count, nil
}

// findControlStudy looks for any study that the archive has, so that its query can serve as a
// control. After an outage, all of the newest studies are missing, and none of them provides one.
func (a *archive) findControlStudy(ctx context.Context) {
	isDoneAfter := func(uid string) bool {
		if a.queries.hasSucceeded(queryForm{kind: studyByUID}) {
			return true
		}
		if !queryableUID.MatchString(uid) {
			return false
		}
		matches, err := a.queries.send(ctx, studyQuery(uid))
		return len(matches) > 0 || err != nil && !mayMeanNoMatch(err)
	}
	if slices.ContainsFunc(a.sampleUIDs(ctx), isDoneAfter) {
		return
	}
	// If this fails too, the caller reports its own error.
	if matches, _ := a.queries.send(ctx, query{queryForm{kind: anyStudy}, "/studies", map[string]string{"limit": "1"}}); len(matches) > 0 {
		isDoneAfter(matches[0].StudyUID.text())
	}
}

// listStudy lists the images of a study that the archive has, and reports whether it did so by
// series. It tries the series if the archive rejects the query for the whole study, or lists nothing.
func (a *archive) listStudy(ctx context.Context, studyUID string, images []Image, count int) (listed *listing, bySeries bool, err error) {
	if !a.bySeries.Load() {
		listed = newListing()
		err := a.listImages(ctx, scope{studyUID: studyUID}, images, listed)
		switch {
		case len(listed.images) > 0, err == nil && count == 0:
			return listed, false, err
		case mayMeanNoMatch(err):
			err = a.queries.repeatControl(ctx, queryForm{kind: studyByUID})
		case errors.Is(err, errUnsupported):
			err = nil
		}
		if err != nil {
			return nil, false, err
		}
	}
	if listed, err = a.listEachSeries(ctx, studyUID, images); err != nil {
		return nil, false, err
	}
	// Empty lists prove an absence only if the archive is known to list the images of a series.
	isTrusted := count == 0 || a.queries.hasSucceeded(queryForm{firstPage, true}) || a.listsSeries(ctx, studyUID)
	if !isTrusted {
		return nil, false, errNoImageListed
	}
	if len(listed.images) > 0 {
		a.bySeries.Store(true)
	}
	return listed, true, nil
}

// listsSeries reports whether the archive lists any image in the first series that it has of a study.
func (a *archive) listsSeries(ctx context.Context, studyUID string) bool {
	series, _ := a.queries.send(ctx, query{queryForm{kind: anySeries}, "/studies/" + studyUID + "/series", map[string]string{"limit": "1"}})
	if len(series) == 0 || !queryableUID.MatchString(series[0].SeriesUID.text()) {
		return false
	}
	images, _ := a.queries.send(ctx, scope{studyUID, series[0].SeriesUID.text()}.query(firstPage, map[string]string{"limit": "1"}))
	return len(images) > 0
}

func (a *archive) listEachSeries(ctx context.Context, studyUID string, images []Image) (*listing, error) {
	imagesBySeries := map[string][]Image{}
	for _, i := range images {
		if !queryableUID.MatchString(i.seriesUID) {
			return nil, errUnusableUID
		}
		imagesBySeries[i.seriesUID] = append(imagesBySeries[i.seriesUID], i)
	}
	listed := newListing()
	var unconfirmed error
	for _, seriesUID := range slices.Sorted(maps.Keys(imagesBySeries)) {
		switch err := a.listImages(ctx, scope{studyUID, seriesUID}, imagesBySeries[seriesUID], listed); {
		case mayMeanNoMatch(err): // A later series may provide the control.
			unconfirmed = err
			listed.emptySeries[seriesUID] = true
		case err != nil:
			return nil, err
		}
	}
	return listed, a.queries.confirmNoMatch(ctx, queryForm{firstPage, true}, unconfirmed)
}

// listImages adds the images in s to listed, until it has seen all wanted images or a page has
// nothing new. A short page is not the end, because an archive may use a smaller limit than the
// requested one.
func (a *archive) listImages(ctx context.Context, s scope, wanted []Image, listed *listing) error {
	for offset := 0; offset < len(wanted)+maxForeignImages; {
		page, err := a.fetchPage(ctx, s, offset)
		if offset > 0 && errors.Is(err, errUnsupported) {
			return a.listWithoutOffset(ctx, s, listed)
		}
		if err != nil {
			return err
		}
		if len(page) == 0 {
			if offset == 0 && s.seriesUID != "" {
				listed.emptySeries[s.seriesUID] = true
			}
			return nil
		}
		hasNew, err := listed.add(s, page)
		if err != nil {
			return err
		}
		if listed.hasAll(wanted) {
			return nil
		}
		if !hasNew {
			break
		}
		offset += len(page)
	}
	listed.isCut = true
	return nil
}

func (a *archive) fetchPage(ctx context.Context, s scope, offset int) ([]match, error) {
	arguments := map[string]string{"limit": strconv.Itoa(imagePageSize), "offset": strconv.Itoa(offset)}
	switch {
	case offset > 0 && a.withoutOffset.Load():
		return nil, seeFailures(ctx, errUnsupported)
	case offset > 0:
		return a.queries.searchOptional(ctx, s.query(laterPage, arguments))
	case s.seriesUID != "": // There is no other way to fall back to.
		return a.queries.search(ctx, s.query(firstPage, arguments))
	}
	return a.queries.searchOptional(ctx, s.query(firstPage, arguments))
}

// listWithoutOffset asks for all images in s at once. If the archive caps the result, the list has
// fewer images than the archive counts, and so proves no absence.
func (a *archive) listWithoutOffset(ctx context.Context, s scope, listed *listing) error {
	matches, err := a.queries.send(ctx, s.query(allImages, nil))
	if mayMeanNoMatch(err) { // The first page had results, so this is not "no match".
		return seeFailures(ctx, errUnsupported)
	}
	if err != nil {
		return err
	}
	a.withoutOffset.Store(true)
	_, err = listed.add(s, matches)
	return err
}

// findImage asks for one image, and adds it to listed if the archive has it.
func (a *archive) findImage(ctx context.Context, studyUID string, i Image, bySeries bool, listed *listing) error {
	if !queryableUID.MatchString(i.uid) {
		return errUnusableUID
	}
	imageQuery := func(key imageKey) (scope, query) {
		s := scope{studyUID: studyUID}
		if bySeries {
			s.seriesUID = key.seriesUID
		}
		return s, s.query(imageByUID, map[string]string{"SOPInstanceUID": key.uid})
	}
	s, q := imageQuery(imageKey{i.seriesUID, i.uid})
	matches, err := a.queries.send(ctx, q)
	if mayMeanNoMatch(err) && !a.queries.hasSucceeded(q.form) {
		for key := range listed.images { // Any listed image can provide the control.
			if queryableUID.MatchString(key.uid) && (!bySeries || queryableUID.MatchString(key.seriesUID)) {
				_, control := imageQuery(key)
				_, _ = a.queries.send(ctx, control) // Without a control, err stays.
				break
			}
		}
	}
	if err = a.queries.confirmNoMatch(ctx, q.form, err); err != nil || len(matches) == 0 {
		return err
	}
	if !slices.ContainsFunc(matches, func(m match) bool { return m.ImageUID.text() == i.uid }) {
		return errIgnoredFilter
	}
	_, err = listed.add(s, matches)
	return err
}
