package tokens

import (
	"errors"
	"math"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// checkOwnResponse names the mistakes that only a program's own Fetcher can make, because its response
// has not passed through the parser of package provider. Such a token could not be opened once it is sealed.
func checkOwnResponse(p tokenPayload) error {
	refuse := func(code provider.Code, mistake string) error {
		return &backend.Refusal{Code: string(code), Err: errors.New("the program's Fetcher returned a Response " + mistake)}
	}
	switch {
	case p.token == "":
		return refuse(provider.CodeResponse, "without an AccessToken")
	case len(p.scheme) > math.MaxUint8:
		return refuse(provider.CodeResponse, `with a very long Scheme; set it to "Bearer", and put the token into AccessToken`)
	case p.lifetime < time.Millisecond:
		return refuse(provider.CodeExpired, "whose Lifetime is missing or too short; set it to a time.Duration, such as 3600*time.Second")
	}
	return nil
}
