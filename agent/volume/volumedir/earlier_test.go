package volumedir

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"io"
	"maps"
	"os"
	"path"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// TestVolumesOfAnEarlierRelease judges the records, stamps and seals that a release's agent has written.
// cluster/backup/testdata/README.md describes them.
func TestVolumesOfAnEarlierRelease(t *testing.T) {
	// The verdicts are for the directory itself, and for a copy of it without the stamp.
	inUse, ended := [2]Verdict{Recorded, Outdated}, [2]Verdict{Recorded, Copied}
	want := map[string][2]Verdict{"data": inUse, "wal": inUse, "dumped": inUse, "reused": inUse, "sealed": ended}
	for _, commit := range []string{"64c1f127", "9d53dcef", "61c4a640", "73b41a87", "42360354"} {
		fixtures := "../../../cluster/backup/testdata/" + commit
		directories := archivedVolumes(t, fixtures+"/agent-directory.tar.gz")
		got := map[string][2]Verdict{}
		for _, v := range storedVolumes(t, fixtures+"/volumes.json") {
			if strings.HasPrefix(v.Spec.ClaimRef.Name, "v-") {
				continue // the fixtures of moves and members, on two nodes
			}
			if v.Spec.ClaimRef.Name == "filled" {
				continue // the fixture of a restored volume's label, which no pod has used
			}
			if v.Status.Phase == corev1.VolumeReleased {
				continue // the fixture of a deleted claim's volume, whose name another claim has
			}
			header := directories[v.Name]
			record := mustParse(t, v.Annotations["shepherd.io/volume-directory"])
			stamp := mustParse(t, header.PAXRecords["SCHILY.xattr."+Attribute])
			itself := Facts{Record: record, Found: &Found{ID: stamp.ID, Stamp: stamp, Modified: header.ModTime}}
			copied := Facts{Record: record, AtStart: true, Found: &Found{ID: ID{Inode: "1"}, Modified: header.ModTime}}
			got[v.Spec.ClaimRef.Name] = [2]Verdict{itself.Verdict(), copied.Verdict()}
		}
		if !maps.Equal(got, want) {
			t.Errorf("%s: the verdicts are %v, want %v", commit, got, want)
		}
	}
}

// mustParse also requires that the record is written back unchanged.
func mustParse(t *testing.T, text string) *Record {
	t.Helper()
	r, err := Parse(text)
	if err != nil || r == nil || r.String() != text {
		t.Fatalf("%q was read as %v: %v", text, r, err)
	}
	return r
}

func storedVolumes(t *testing.T, file string) []corev1.PersistentVolume {
	var list corev1.PersistentVolumeList
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	if err != nil {
		t.Fatal(err)
	}
	return list.Items
}

// archivedVolumes returns the entries of local-volumes by name.
func archivedVolumes(t *testing.T, file string) map[string]tar.Header {
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	plain, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	volumes := map[string]tar.Header{}
	for archive := tar.NewReader(plain); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return volumes
		}
		if err != nil {
			t.Fatal(err)
		}
		if dir, name := path.Split(path.Clean(header.Name)); dir == "node/local-volumes/" {
			volumes[name] = *header
		}
	}
}
