package read

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/internal/request"
)

// ContinueTTL is how long after its first page a list can be continued in the same
// state, even if the store still has it: a client that works must not come to rely on
// more than it gets on a busy day.
const ContinueTTL = 5 * time.Minute

// continueVersion is that of the token's format.
const continueVersion = 1

// ContinueToken says where the next page of a list begins, and in which state.
// On the wire it is opaque: base64url of this in JSON.
type ContinueToken struct {
	Version   int    `json:"v"`
	Revision  uint64 `json:"rv"` // 0: go on in the newest state
	Namespace string `json:"ns,omitempty"`
	Name      string `json:"name"` // the last object of the page before
	// Begun is when the first page was made, in Unix seconds of the cluster's time.
	// Servers of earlier versions leave it out.
	Begun int64 `json:"t,omitempty"`
}

func (t ContinueToken) Encode() string {
	t.Version = continueVersion
	data, err := json.Marshal(t)
	if err != nil {
		panic("api: encode continue token: " + err.Error()) // never: numbers and strings
	}
	return base64.RawURLEncoding.EncodeToString(data)
}

// ParseContinueToken reads a token that this or another replica gave out.
func ParseContinueToken(text string) (ContinueToken, error) {
	var t ContinueToken
	data, err := base64.RawURLEncoding.DecodeString(text)
	if err == nil {
		err = json.Unmarshal(data, &t)
	}
	if err == nil && (t.Version != continueVersion || t.Name == "") {
		err = errors.New("unknown format")
	}
	if err != nil {
		return t, apierrors.NewBadRequest("continue key is not valid: " + err.Error())
	}
	return t, nil
}

// listStartTime is when the list of which a page was asked for began: now for a first page, and
// for one that goes on in the newest state.
func (s *Source) listStartTime(o request.ListOptions) int64 {
	if t, err := ParseContinueToken(o.Continue); err == nil && t.Revision != 0 && t.Begun != 0 {
		return t.Begun
	}
	return s.Now().Unix()
}

// Expired says that the state of the token is no longer given out.
func (t ContinueToken) Expired(now time.Time) bool {
	return t.Begun != 0 && now.Sub(time.Unix(t.Begun, 0)) > ContinueTTL
}
