package imported

import (
	"encoding/json"
	"fmt"
	"io"
	"mime/multipart"

	"github.com/shepherd-project/shepherd/api/wire"
)

// A namespace's images are the subresource /api/v1/namespaces/NAME/images. GET responds with a list of Listed, and
// DELETE removes the images in wire.ImageParamName. An import is a series of POSTs, each of which can be repeated:
//
//  1. StepPlan refuses what the last step would refuse, and says which layers the cluster has.
//  2. StepSend puts one build on one node. The server adds the layers that other nodes have.
//  3. StepTag gives the builds their tags, all in one command. No pod gets a new build by its tag before that.
const (
	ParamStep = "step"
	StepPlan  = "plan" // takes a Release, and responds with a Plan
	StepSend  = "send" // takes a multipart body that begins with a Shipment, and responds with a Shipped
	StepTag   = "tag"  // takes a Release, and responds with a list of Move
)

// ParamFrom names another namespace in StepPlan and StepSend, whose layers then need no upload either. It needs the
// permission to import there.
const ParamFrom = "from"

// These paths are on an agent.
const (
	// PathLayers takes a POST of a LayerQuery. It responds with the ID of an image for each usable layer.
	PathLayers = "/images/layers"
	// PathReceive takes a POST of a multipart body that begins with a Delivery, and responds with a Received.
	PathReceive = "/images/receive"
	// PathRemove takes a DELETE of the imports in wire.ImageParamName, and responds with the names that the node had.
	PathRemove = "/images/remove"
)

// A multipart body has one PartHeader, then the indexes, the manifest and the configuration, and then the layers.
// The file name of a blob's part is its digest. That of a layer is its diff ID, whatever its compression.
const (
	PartHeader   = "header"
	PartMetadata = "metadata"
	PartLayer    = "layer"
	// MaxHeader limits a header, and the JSON of the other steps, in bytes.
	MaxHeader = 256 << 10
)

// Release is the images of one archive.
type Release struct {
	// Tags has the digest for each name.
	Tags map[string]string `json:"tags"`
	// Overwrite allows moving a tag that is in use.
	Overwrite bool `json:"overwrite,omitempty"`

	// Only StepPlan reads the rest. Without Nodes and Selector, all nodes get the images.
	Layers   []string `json:"layers,omitempty"`
	Nodes    []string `json:"nodes,omitempty"`
	Selector string   `json:"selector,omitempty"`
}

// Plan is where the images go, and what need not be uploaded.
type Plan struct {
	Targets []Target `json:"targets"`
	// Holders has a few nodes for each layer of the namespace's images, or of a public image.
	Holders map[string][]string `json:"holders"`
}

// Target is a selected node.
type Target struct {
	Node         string `json:"node"`
	Architecture string `json:"architecture"`
	// Problem says why it cannot take an image now.
	Problem string `json:"problem,omitempty"`
}

// Shipment is a client's header for one build.
type Shipment struct {
	Node  string `json:"node"`
	Build string `json:"build"` // REPOSITORY@DIGEST
	// Holders has nodes for each layer that the body lacks.
	Holders map[string][]string `json:"holders,omitempty"`
}

// Shipped is a build that a node has stored.
type Shipped struct {
	wire.ImageImport
	// Removed are the unused images that have given way to it, on that node or in the catalog.
	Removed []string `json:"removed,omitempty"`
}

// Access names the layers that a namespace may use without sending them: those of Builds, and those of public images.
type Access struct {
	Builds []string `json:"builds"`
}

// LayerQuery asks which of some layers a node has.
type LayerQuery struct {
	Access
	Layers []string `json:"layers"`
}

// Delivery is a server's header for one build.
type Delivery struct {
	Access
	Build string `json:"build"`
}

// Received is a build that a node has verified and stored.
type Received struct {
	Manifest string `json:"manifest"`
	Size     int64  `json:"size"`
	Devices  int    `json:"devices,omitempty"` // device nodes that were left out
	// Removed are the Unused builds that have given way to it.
	Removed []string `json:"removed,omitempty"`
}

// Listed is an image of a namespace.
type Listed struct {
	Item
	// UsedBy are the objects that name it, as KIND/NAME. Without any, it gives way at a limit.
	UsedBy []string `json:"usedBy"`
}

// Content is an image of an archive, for one architecture.
type Content struct {
	Names []string
	// Digest is that of the outermost index, or else Manifest.
	Digest, Manifest string
	// Architecture is what its configuration names.
	Architecture string
	// Metadata has the indexes, the manifest and the configuration, by digest.
	Metadata map[string][]byte
	Layers   []Layer
}

// Layer is a layer in an archive. Size is that of what Open reads.
type Layer struct {
	DiffID string
	Size   int64
	Open   func() (io.ReadCloser, error)
}

// WriteHeader begins a multipart body.
func WriteHeader(parts *multipart.Writer, header any) error {
	w, err := parts.CreateFormField(PartHeader)
	if err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(header)
}

// WritePart adds a PartMetadata or a PartLayer.
func WritePart(parts *multipart.Writer, kind, digest string, content io.Reader) error {
	w, err := parts.CreateFormFile(kind, digest)
	if err == nil {
		_, err = io.Copy(w, content)
	}
	return err
}

// ReadHeader decodes the first part of a multipart body.
func ReadHeader(parts *multipart.Reader, header any) error {
	part, err := parts.NextRawPart()
	if err == nil {
		err = json.NewDecoder(io.LimitReader(part, MaxHeader)).Decode(header)
	}
	if err != nil {
		return fmt.Errorf("read the header of the upload: %w", err)
	}
	return nil
}
