package tokens

import (
	"testing"
	"time"
)

func TestOAuth2_ReturnsTheReplacementOfADeletedToken(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	adapter := proc.source.OAuth2()
	if _, err := adapter.Token(); err != nil {
		t.Fatal(err)
	}
	want, _, err := proc.source.Invalidate(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := adapter.Token(); err != nil || got.AccessToken != "tok-2" || !got.Expiry.Equal(want.Expiry()) {
		t.Errorf("got %+v, %v", got, err)
	}
}
