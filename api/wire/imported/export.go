package imported

import (
	"archive/tar"
	"crypto/sha256"
	"fmt"
	"io"
)

// StepExport is a POST for the images of a namespace or of a node, so it needs the permission to import there. It takes
// wire.ImageParamName, and responds with the input of Pack. HeaderExported has the JSON of the image's ID.
//
// In a namespace, wire.ImageParamNode or ParamArchitecture choose among the nodes that have the image. The status
// is 409 if none is left. On a node, ParamCurrent refuses with 409 a build that is not the last import of its name.
const (
	StepExport        = "export"
	ParamArchitecture = "architecture"
	ParamCurrent      = "current"
	HeaderExported    = "Shepherd-Image"
)

// ReadMetadata reads the beginning of Pack's input: the manifest, the configuration and any indexes, by digest.
// The layers remain in the stream.
func ReadMetadata(blobs *tar.Reader, id ID) (map[string][]byte, error) {
	metadata := map[string][]byte{}
	for left := int64(maxMetadata); len(metadata) < 2 || (id.Index != "" && metadata[id.Index] == nil); {
		h, err := blobs.Next()
		if err != nil {
			return nil, fmt.Errorf("read the image's manifest and configuration: %w", err)
		}
		if left -= max(h.Size, maxMetadata/maxBlobs); left < 0 {
			return nil, fmt.Errorf("the image's manifests and configuration have more than %d bytes", maxMetadata)
		}
		data, err := io.ReadAll(blobs)
		if err != nil {
			return nil, fmt.Errorf("read the image's manifest and configuration: %w", err)
		}
		metadata[fmt.Sprintf("sha256:%x", sha256.Sum256(data))] = data
	}
	return metadata, nil
}
