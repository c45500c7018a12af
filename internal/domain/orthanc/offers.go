package orthanc

import (
	"errors"
	"net/http"
	"strings"
)

// CarriersURI lists studies. The last one is chosen, because recycling deletes the first ones.
const CarriersURI = "/studies?since=0&limit=100"

// ErrNoCarrier is returned by Publish if Orthanc is empty.
var ErrNoCarrier = errors.New("it is passed on as metadata of a study, but Orthanc contains no study")

// Offers passes values from an Orthanc that stops to the others on its database, which cannot read its
// global properties. An offer is stored in the metadata of a study, the carrier, and a label
// on that study announces it. The first Orthanc that sees the label copies the offer and removes it.
type Offers[T any] struct {
	Metadata StudyMetadata[T] // Its keys are the labels.
	// LabelPrefix is followed by the process that has made the offer.
	LabelPrefix string
}

// Publish stores an offer on an arbitrary study, and returns that carrier.
func (o Offers[T]) Publish(process string, offer T) (carrier string, err error) {
	var studies []string
	if err := o.Metadata.Client.Get(CarriersURI, &studies); err != nil {
		return "", err
	}
	if len(studies) == 0 {
		return "", ErrNoCarrier
	}
	carrier = studies[len(studies)-1]
	return carrier, o.PublishOn(carrier, process, offer)
}

// PublishOn stores an offer on a study. The error wraps ErrNotFound if that study has been deleted.
func (o Offers[T]) PublishOn(carrier, process string, offer T) error {
	label := o.LabelPrefix + process
	err := o.Metadata.Update(carrier, func(all map[string]T) bool {
		all[label] = offer
		return true
	})
	if err != nil {
		return err
	}
	return o.Metadata.Client.Call(http.MethodPut, StudyURI(carrier)+"/labels/"+label, nil, nil)
}

// Take passes the offers that some of the labels announce to store, and removes each one that has been
// stored. Two Orthancs can take the same offer.
func (o Offers[T]) Take(labels []string, store func(process string, offer T) error) error {
	for _, label := range labels {
		if !strings.HasPrefix(label, o.LabelPrefix) {
			continue
		}
		carriers, err := o.Metadata.Client.LabelledStudies(label)
		if err != nil {
			return err
		}
		for _, carrier := range carriers {
			if err := o.take(carrier, label, store); err != nil && !errors.Is(err, ErrNotFound) {
				return err
			}
		}
	}
	return nil
}

func (o Offers[T]) take(carrier, label string, store func(process string, offer T) error) error {
	all, err := o.Metadata.Read(carrier)
	if err != nil {
		return err
	}
	if err := store(strings.TrimPrefix(label, o.LabelPrefix), all[label]); err != nil {
		return err
	}
	err = o.Metadata.Update(carrier, func(all map[string]T) bool {
		delete(all, label)
		return true
	})
	if err != nil {
		return err
	}
	return o.Metadata.Client.Call(http.MethodDelete, StudyURI(carrier)+"/labels/"+label, nil, nil)
}
