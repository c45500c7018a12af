package rules

import (
	"cmp"
	"errors"
	"strings"
)

// Getter decodes the JSON of one of Orthanc's routes.
type Getter func(path string, into any) error

// source is a place where Orthanc has values of a study. The cheapest comes first.
type source int

const (
	fromIndex    source = iota // the study's description, which has the tags of its first file
	fromSeries                 // the descriptions of its series
	fromMetadata               // the metadata of one file of each series
	fromFiles                  // the tags of one file of each series
	sourceCount
)

// Study holds the values of a study that have been read from Orthanc so far.
type Study struct {
	id      string
	get     Getter
	values  [sourceCount]map[string][]string // by the name of the tag; nil until the source has been tried
	errs    [sourceCount]error               // The source may have further values.
	samples []string                         // It has one image of each series.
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

// add ignores an empty value and an invalid date.
func (s *Study) add(from source, name, value string) {
	value = strings.TrimSpace(value)
	if name == dateTag {
		if value = CleanDate(value); !isDate(value) {
			return
		}
	}
	if value != "" {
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
	s.read(fromSeries)
	s.errs[from] = s.errs[fromSeries]
	readImage := s.readFile
	if from == fromMetadata {
		readImage = s.readMetadata
	}
	for _, image := range s.samples {
		s.errs[from] = cmp.Or(s.errs[from], readImage(image))
	}
}

func (s *Study) readSeries() error {
	var all []struct {
		Instances     []string
		MainDicomTags struct{ Modality string }
	}
	if err := s.get("/studies/"+s.id+"/series", &all); err != nil {
		return err
	}
	for _, series := range all {
		s.add(fromSeries, modalitiesTag, series.MainDicomTags.Modality)
		if len(series.Instances) > 0 {
			s.samples = append(s.samples, series.Instances[0])
		}
	}
	if len(all) == 0 || len(s.samples) < len(all) {
		return errors.New("the study is being deleted")
	}
	return nil
}

func (s *Study) readMetadata(image string) error {
	var metadata struct{ RemoteAET, CalledAET string }
	err := s.get("/instances/"+image+"/metadata?expand", &metadata)
	s.add(fromMetadata, callingTag, metadata.RemoteAET)
	s.add(fromMetadata, calledTag, metadata.CalledAET)
	return err
}

// readFile asks for the tags by their numbers, because a private tag can have the name of a standard one.
func (s *Study) readFile(image string) error {
	var byNumber map[string]any
	err := s.get("/instances/"+image+"/tags?short", &byNumber)
	for _, t := range tags {
		if value, isText := byNumber[t.number].(string); isText {
			s.add(fromFiles, t.name, value)
		}
	}
	return err
}
