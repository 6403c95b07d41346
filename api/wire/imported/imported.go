// Package imported is the protocol for images that no registry has: importing them into a namespace, listing them,
// and copying them between nodes and backups.
package imported

import (
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// These paths on a server are for administrators. Their errors are a wire.Error.
const (
	// PathList responds to a GET with a List.
	PathList = wire.PathPrefix + "imported-images"
	// PathCopy takes a POST of a Copy, and responds when the node has stored the image.
	PathCopy = PathList + "/copy"
)

// These paths are on an agent.
const (
	// PathHeld responds to a GET with a list of Held.
	PathHeld = "/images/imported"
	// PathBlobs responds to a GET with the input of Pack. wire.ImageParamName and
	// wire.ImageParamDigest name the image.
	PathBlobs = "/images/imported/blobs"
	// PathUses takes a POST of a Use for each of some names of Held.
	PathUses = "/images/imported/uses"
)

// ParamRecorded in a node's request for a pod's images subresource asks for a Record. A server
// of v0.10.0 ignores it, and searches the nodes.
const ParamRecorded = "recorded"

// Record says whether an image was imported under a name.
type Record struct {
	Recorded bool `json:"recorded"`
	// For a name under wire.LocalRegistry, either Build is what the name means now, or Refusal says why it means nothing.
	Build   string `json:"build,omitempty"`
	Refusal string `json:"refusal,omitempty"`
}

// ID identifies an image under one name.
type ID struct {
	Name   string `json:"name"`
	Digest string `json:"digest"`          // of the manifest
	Index  string `json:"index,omitempty"` // of the multi-platform index above it
}

// Held is an imported image on a node.
type Held struct {
	ID
	// Unsendable says that an earlier release stored the image, without what it takes to send it.
	Unsendable bool `json:"unsendable,omitempty"`
	Use        Use  `json:"use,omitempty"`
	// Idle is the time since it last ran on the node, or else since its arrival. An agent of v0.11.0 reports none.
	Idle time.Duration `json:"idleNanos,omitempty"`
}

// Use is what the servers have told a node about its copy of an import. A node sees only its own pods.
type Use string

const (
	// Spare is a copy that gives way when the disk needs the space: other nodes keep the image, or nothing is known.
	Spare Use = ""
	// Kept is one of the two copies that stay, because something names the image.
	Kept Use = "kept"
	// Unused is an image that nothing names. It also gives way to another image of its namespace, at the quota.
	Unused Use = "unused"
)

// Image is an imported image that a node or a backup has.
type Image struct {
	Name         string `json:"name"`
	Digest       string `json:"digest"`
	Architecture string `json:"architecture"`
	// Nodes have it now.
	Nodes []string `json:"nodes,omitempty"`
	// Saved is zero if it is in no backup. SavedFrom are the nodes that had it then or since. A node
	// is listed for only one digest of a name.
	Saved     time.Time `json:"saved,omitzero"`
	SavedFrom []string  `json:"savedFrom,omitempty"`
}

// List is all imported images. Problems says why it may lack some.
type List struct {
	Images   []Image  `json:"images"`
	Problems []string `json:"problems,omitempty"`
	// NodeProblems are those of Problems that say that a node gave no list.
	NodeProblems []string `json:"nodeProblems,omitempty"`
}

// Copy asks for an image to be put on a node: from another that has it, or else from the backup.
// It is idempotent. A node can claim any image, so give one only to the successors of its holders.
type Copy struct {
	Name   string `json:"name"`
	Digest string `json:"digest"`
	To     string `json:"to"`
}
