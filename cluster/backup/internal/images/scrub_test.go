package images

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestRottenImagesAreSavedAgain(t *testing.T) {
	testenv.Long(t)
	t.Setenv("PATH", filepath.Dir(testenv.Fetched(t, "restic")))
	dir := t.TempDir()
	web, gone := agentWith(t, "web:1", "the site"), agentWith(t, "gone:1", "another")
	save := func(nodes agents, hour int, want string) {
		t.Helper()
		warnings, err := nodes.keeper(dir).Save(t.Context(), roundAt(hour))
		if must(t, err); (want == "") != (len(warnings) == 0) || !strings.Contains(fmt.Sprint(warnings), want) {
			t.Fatalf("in hour %d: %q, want %q", hour, warnings, want)
		}
	}
	files := func(pattern string) []string {
		names, err := filepath.Glob(filepath.Join(dir, "images", pattern))
		must(t, err)
		return names
	}
	both := agents{"a": web, "b": gone}
	save(both, 0, "")
	save(both, 24, "")
	catalogs := fmt.Sprint(files("c/catalog/*"))
	pack := files("c/restic/data/*/*")[0]
	content, err := os.ReadFile(pack)
	must(t, err)
	content[20] ^= 1
	must(t, os.WriteFile(pack, content, 0o600))
	save(both, 30, "")
	if now := fmt.Sprint(files("c/catalog/*")); now != catalogs {
		t.Errorf("a round between two scrubs has written %s", now)
	}
	save(both, 48, "saved again in a new repository")
	save(agents{"a": web}, 48, `"gone:1" is only in a damaged repository`)
	if left := files("c/restic/snapshots/*"); len(left) != 1 {
		t.Errorf("the damaged repository has %v, want only the image that no node has", left)
	}
	blank := &agent{}
	must(t, agents{"n": blank}.keeper(dir).Copy(t.Context(), imported.Copy{Name: "web:1", Digest: web.id.Digest, To: "n"}))
	var want bytes.Buffer
	must(t, imported.Pack(&want, bytes.NewReader(web.blobs), web.id))
	if !bytes.Equal(blank.blobs, want.Bytes()) {
		t.Error("the node did not get the archive")
	}
	save(agents{"a": web}, 50, "")
}
