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

// RestorePrefix begins the ID with which `cluster restore` adopts the directory that recorded switches lead to.
// Any other adoption is an operator's choice, unless it is that of WaitRequested.
const RestorePrefix = "restore-"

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
	// Peer makes that directory a copy of a replicated volume, whose other copy is on this node. Port and Size are
	// as in Replica.
	Peer string `json:"peer,omitempty"`
	Port uint16 `json:"port,omitempty"`
	Size int64  `json:"size,omitempty"`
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
	case r.Peer == "" && (r.Port != 0 || r.Size != 0):
		return r, errors.New("only the adoption of a replicated volume, which names a peer, has a port and a size")
	case r.Peer != "" && (r.Adopt == "" || r.Size <= 0):
		return r, errors.New("a request with a peer adopts a replicated volume, and needs its name and size")
	case r.Peer != "" && (r.Peer == r.Node || len(validation.IsDNS1123Subdomain(r.Peer)) > 0):
		return r, fmt.Errorf("%.80q is not the name of another node", r.Peer)
	case !r.Cancel && len(validation.IsDNS1123Subdomain(r.Node)) > 0:
		return r, fmt.Errorf("%.80q is not the name of a node", r.Node)
	}
	return r, nil
}

func (r Request) String() string { return encode(r) }
