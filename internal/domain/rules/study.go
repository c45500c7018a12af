package rules

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"orthanc-oauth/internal/domain/orthanc"
)

// Getter decodes the JSON of one of Orthanc's routes. It copies the response as it is into a *[]byte.
type Getter func(path string, into any) error

// source is a place where Orthanc has values of a study. The cheapest comes first.
type source int

const (
	fromIndex    source = iota // the study's description, which has the tags of its first file
	fromSeries                 // the descriptions of its series
	fromMetadata               // the metadata of one file of each series
	fromFiles                  // the tags of one file of each series
	// fromBytes is followed by one source for each further tag. It has the values of those files that Orthanc cannot decode.
	fromBytes
	sourceCount = fromBytes + source(len(tags))
)

// characterSetNumber is the key of SpecificCharacterSet.
const characterSetNumber = "0008,0005"

// Cache keeps what has been read of the files of one study, by Orthanc's ID of the image and by source. A study that is
// judged again then costs requests only for its new series.
type Cache map[string]map[source]imageValues

// imageValues has the values of one image, by the name of the tag.
type imageValues map[string]string

// Forget must be called for an image that may have been overwritten. The image still stands for its series.
func (c Cache) Forget(image string) { clear(c[image]) }

// Study holds the values of a study that have been read from Orthanc so far.
type Study struct {
	id      string
	get     Getter
	values  [sourceCount]map[string][]string // by the name of the tag; nil until the source has been tried
	errs    [sourceCount]error               // The source may have further values.
	samples []string                         // It has one image of each series.
	cache   Cache
}

// Index has the tags of Orthanc's description of a study.
type Index struct {
	MainDicomTags        struct{ StudyDate, AccessionNumber, StudyDescription string }
	PatientMainDicomTags struct{ PatientID, PatientName string }
}

// NewStudy returns a study whose description is known. It calls get only if a judgement needs more.
func NewStudy(id string, index Index, get Getter) *Study {
	s := &Study{id: id, get: get}
	s.values[fromIndex] = map[string][]string{}
	s.add(fromIndex, dateTag, index.MainDicomTags.StudyDate)
	s.add(fromIndex, "AccessionNumber", index.MainDicomTags.AccessionNumber)
	s.add(fromIndex, "StudyDescription", index.MainDicomTags.StudyDescription)
	s.add(fromIndex, "PatientID", index.PatientMainDicomTags.PatientID)
	s.add(fromIndex, nameTag, index.PatientMainDicomTags.PatientName)
	return s
}

// CleanDate removes the separators that some devices put into a date.
func CleanDate(date string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune(".-/ ", r) {
			return -1
		}
		return r
	}, date)
}

// add ignores an empty value, a repeated one and an invalid date.
func (s *Study) add(from source, name, value string) {
	value = norm.NFC.String(strings.TrimSpace(value))
	if name == dateTag {
		if value = CleanDate(value); !isDate(value) {
			return
		}
	}
	if value != "" && !slices.Contains(s.values[from][name], value) {
		s.values[from][name] = append(s.values[from][name], value)
	}
}

func (s *Study) hasTried(from source) bool { return s.values[from] != nil }

func (s *Study) hasAllOf(from source) bool { return s.hasTried(from) && s.errs[from] == nil }

// read tries a source once. It goes on after a file that fails, because another series may decide the matter.
func (s *Study) read(from source) {
	if s.hasTried(from) {
		return
	}
	s.values[from] = map[string][]string{}
	if from == fromSeries {
		s.errs[from] = s.readSeries()
		return
	}
	basis := fromSeries
	if from >= fromBytes {
		basis = fromFiles
	}
	s.read(basis)
	s.errs[from] = s.errs[basis]
	for _, image := range s.samples {
		values, err := s.readImage(from, image)
		s.errs[from] = cmp.Or(s.errs[from], err)
		for name, value := range values {
			s.add(from, name, value)
		}
	}
}

func (s *Study) readSeries() error {
	var all []orthanc.Resource
	if err := s.get(orthanc.StudyURI(s.id)+"/series", &all); err != nil {
		return err
	}
	if s.cache == nil {
		s.cache = Cache{}
	}
	for _, series := range all {
		s.add(fromSeries, modalitiesTag, series.MainDicomTags.Modality)
		if len(series.Instances) > 0 {
			cached := slices.IndexFunc(series.Instances, func(image string) bool { return s.cache[image] != nil })
			s.samples = append(s.samples, series.Instances[max(cached, 0)])
		}
	}
	if len(all) == 0 || len(s.samples) < len(all) {
		return errors.New("the study is being deleted")
	}
	return nil
}

// readImage may return values together with an error.
func (s *Study) readImage(from source, image string) (values imageValues, err error) {
	if values, isCached := s.cache[image][from]; isCached {
		return values, nil
	}
	switch from {
	case fromMetadata:
		values, err = s.readMetadata(image)
	case fromFiles:
		values, err = s.readFile(image)
	default:
		values, err = s.readBytes(image, &tags[from-fromBytes])
	}
	if s.cache[image] == nil {
		s.cache[image] = map[source]imageValues{}
	}
	if err == nil && values != nil {
		s.cache[image][from] = values
	}
	return values, err
}

func (s *Study) readMetadata(image string) (imageValues, error) {
	var metadata struct{ RemoteAET, CalledAET string }
	err := s.get(orthanc.InstanceURI(image)+"/metadata?expand", &metadata)
	return imageValues{callingTag: metadata.RemoteAET, calledTag: metadata.CalledAET}, err
}

// readFile asks for the tags by their numbers, because a private tag can have the name of a standard one. Without
// ignore-length, Orthanc gives null for a text of over 256 bytes. It refuses a file with such a PatientID.
func (s *Study) readFile(image string) (imageValues, error) {
	var byNumber map[string]any
	err := s.get(orthanc.InstanceURI(image)+"/tags?short&ignore-length=0008-0050,0008-1030,0010-0010", &byNumber)
	values := imageValues{}
	for _, t := range append(tags[:], tag{name: characterSetNumber, number: characterSetNumber}) {
		if value, isText := byNumber[t.number].(string); isText {
			values[t.name] = value
		}
	}
	return values, err
}

// readBytes makes no request unless the file has the tag in a character set that Orthanc cannot decode.
func (s *Study) readBytes(image string, t *tag) (imageValues, error) {
	file := s.cache[image][fromFiles]
	sets := declaredSets(file[characterSetNumber])
	value, hasTag := file[t.name]
	isGarbled := isGarbledByOrthanc(sets)
	if !hasTag || !isGarbled && !strings.Contains(value, escape) { // With a single set, Orthanc leaves escape sequences in the text.
		return nil, nil
	}
	var content []byte
	if err := s.get(orthanc.InstanceURI(image)+"/content/"+strings.Replace(t.number, ",", "-", 1), &content); err != nil {
		return nil, err
	}
	text, err := decodeValue(content, sets, t.name == nameTag)
	if !isGarbled { // Orthanc's own text stands beside this one, so the value is readable.
		err = nil
	}
	return imageValues{t.name: text}, err
}
