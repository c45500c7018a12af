package proof

import "testing"

func TestArrival_IsNotADuplicateThatMayBeAnotherImage(t *testing.T) {
	for _, test := range []struct {
		name      string
		given     situation
		arrived   string
		isInDoubt bool
	}{
		{"no other image has the UID", situation{job: job(failed), uploads: []sent{{images: "a:duplicate b"}}}, "a b", false},
		{
			"another image has the UID",
			situation{job: job(failed), uploads: []sent{{images: "a:duplicate b"}}, sharingUID: "a"},
			"b", true,
		},
		{
			"the same in a job of the plugin",
			situation{job: job(ofThePlugin, failed), uploads: []sent{{images: "a:duplicate b", isMarked: true}}, sharingUID: "a"},
			"b", true,
		},
		{
			"two images of the upload share their UID",
			situation{job: job(failed, withImages("a", "a2", "b")), uploads: []sent{{images: "a:duplicate a2:duplicate b"}}, sharingUID: "a a2"},
			"b", true,
		},
		{
			"the image with the shared UID is stored",
			situation{job: job(failed), uploads: []sent{{images: "a b:duplicate"}}, sharingUID: "a"},
			"a b", false,
		},
		{
			"another upload has stored it",
			situation{job: job(failed), uploads: []sent{{images: "a b"}, {images: "a:duplicate b"}}, sharingUID: "a"},
			"a b", true,
		},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			p.wantArrived(t, test.arrived)
			if evidence := p.gather(); !evidence.HasDuplicates() || evidence.HasSharedUIDs() != test.isInDoubt {
				t.Errorf("duplicates: %t, with a shared UID: %t", evidence.HasDuplicates(), evidence.HasSharedUIDs())
			}
		})
	}
}
