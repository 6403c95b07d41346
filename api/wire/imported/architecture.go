package imported

import (
	"fmt"
	"slices"
	"strings"
)

// RunsOn reports whether a node's CPU runs an image. Both are architectures as Go names them. An image that names
// none holds only data.
func RunsOn(image, node string) bool {
	is32Bit := (image == "386" && node == "amd64") || (image == "arm" && node == "arm64")
	return image == node || is32Bit || image == "" || image == "unknown"
}

// WrongArchitecture is the refusal of an image that none of some nodes can run. nodes has their architectures.
func WrongArchitecture(image, built string, nodes []string) error {
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	return fmt.Errorf("image %s is built for %s, and cannot run on nodes with an %s CPU: build it with `--platform linux/%s`",
		image, built, strings.Join(nodes, " or "), strings.Join(nodes, ",linux/"))
}

// ReasonWrongArchitecture ends a container whose image is built for another CPU than its node has.
const ReasonWrongArchitecture = "WrongArchitecture"
