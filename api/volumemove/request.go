package volumemove

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// ReplacementPrefix begins the ID of a request from `cluster replace`. That command has asked about hostPath data,
// and makes the workloads that select the old node select the new one. A leader of v0.8.0 would refuse a field.
const ReplacementPrefix = "replace-"

// Request asks the leader to begin or to cancel a move.
type Request struct {
	// ID is the client's choice. The Move repeats it.
	ID     string `json:"id"`
	Node   string `json:"node,omitempty"`
	DryRun bool   `json:"dryRun,omitempty"`
	// Cancel ends the volume's move, unless its claims are switched already.
	Cancel bool `json:"cancel,omitempty"`
	// Adopt names a directory that Node has already. The claim gets it at once, and nothing is copied.
	Adopt string `json:"adopt,omitempty"`
}

// ParseRequest refuses unknown fields, so that a misspelled dry run moves nothing.
func ParseRequest(text string) (Request, error) {
	var r Request
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&r); err != nil {
		return r, err
	}
	switch {
	case !json.Valid([]byte(text)):
		return r, errors.New("it has text after its end")
	case len(validation.IsDNS1123Label(r.ID)) > 0:
		return r, errors.New("its id must have 1 to 63 lower case letters, digits or hyphens")
	case r.Cancel && (r.Node != "" || r.DryRun):
		return r, errors.New("a cancellation has neither a node nor a dry run")
	case r.Adopt != "" && (r.Cancel || r.DryRun):
		return r, errors.New("an adoption has neither a cancellation nor a dry run")
	case r.Adopt != "" && len(validation.IsDNS1123Subdomain(r.Adopt)) > 0:
		return r, fmt.Errorf("%.80q is not the name of a volume", r.Adopt)
	case !r.Cancel && len(validation.IsDNS1123Subdomain(r.Node)) > 0:
		return r, fmt.Errorf("%.80q is not the name of a node", r.Node)
	}
	return r, nil
}

func (r Request) String() string { return encode(r) }
