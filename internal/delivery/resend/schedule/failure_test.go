package schedule

import (
	"testing"
	"time"
)

func TestSplit(t *testing.T) {
	for _, c := range []struct {
		name    string
		failure Failure
		want    Split
	}{
		{"a timeout", Failure{TimedOut: true, Duration: time.Minute}, NoSplit},
		{"too large", Failure{Kind: OrderJob, IsTooLarge: true}, HalveUntilFit},
		{"a user's job", Failure{Kind: UserJob, IsTooLarge: true}, NoSplit},
		{"an internal error at the first attempt", Failure{Kind: OrderJob, IsDivisible: true}, NoSplit},
		{"an internal error at a resend", Failure{IsDivisible: true}, Bisect},
		{"a rejection at the first attempt", Failure{Kind: OrderJob, IsDivisible: true, IsRefused: true}, Bisect},
		{"a rejection that names the images", Failure{IsRefused: true}, NoSplit},
		{"a rejected half", Failure{Kind: HalfJob, IsDivisible: true, IsRefused: true}, AwaitOtherHalf},
		{"a rejection that may be a time limit", Failure{IsDivisible: true, IsRefused: true, Duration: time.Minute, WasSending: true}, HalveUntilFit},
	} {
		if c.failure.Size.Images = 2; c.failure.Split() != c.want {
			t.Errorf("%s: got %v, want %v", c.name, c.failure.Split(), c.want)
		}
		if c.failure.Size.Images = 1; c.failure.Split() != NoSplit {
			t.Errorf("%s: a single image is split", c.name)
		}
	}
}
