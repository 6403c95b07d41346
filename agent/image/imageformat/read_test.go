package imageformat

import (
	"bytes"
	"errors"
	"strings"
	"testing"
)

func TestLayoutNeedsMoreThanATag(t *testing.T) {
	for ref, isTag := range map[string]bool{"1.2.3": true, "latest": true, "web:1.2.3": false, "team/web": false} {
		index := `index.json={"manifests":[{"digest":"` + Digest(nil) + `","annotations":{"` + annotationRefName + `":"` + ref + `"}}]}`
		archive, err := OpenArchive(t.Context(), bytes.NewReader(archiveOf(t, index, `oci-layout={"imageLayoutVersion":"1.0.0"}`)))
		if err != nil {
			t.Fatal(err)
		}
		_, err = archive.Images("amd64") // with a name, it fails later for the missing manifest
		if refused := errors.Is(err, ErrArchive) && strings.Contains(err.Error(), "only the tag"); refused != isTag {
			t.Errorf("%s: %v", ref, err)
		}
		if err := archive.Close(); err != nil {
			t.Error(err)
		}
	}
}
