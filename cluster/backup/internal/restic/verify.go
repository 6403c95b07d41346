package restic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/klauspost/compress/zstd"
)

// The kinds of a repository's files, which are also the names of its directories.
const (
	Data      = "data"
	Index     = "index"
	Keys      = "keys"
	Locks     = "locks"
	Snapshots = "snapshots"
)

// MaxFile limits a file, and a decompressed blob or index. restic's packs have about 16 MiB.
const MaxFile = 256 << 20

// maxCached limits the bytes of the packs that Verify keeps.
const maxCached = 64 << 20

// Files reads a repository.
type Files interface {
	IDs(ctx context.Context, kind string) ([]string, error)
	Read(ctx context.Context, kind, id string) ([]byte, error)
}

// FindKey returns the master key, if one of the passwords opens it.
func FindKey(ctx context.Context, files Files, passwords []string) (Key, error) {
	ids, err := files.IDs(ctx, Keys)
	if err != nil {
		return Key{}, err
	}
	var keyFiles [][]byte
	for _, id := range ids[:min(len(ids), 20)] { // restic tries as many
		file, err := files.Read(ctx, Keys, id)
		if err != nil {
			return Key{}, err
		}
		keyFiles = append(keyFiles, file)
	}
	for _, password := range passwords {
		for _, file := range keyFiles {
			if key, err := OpenKeyFile(file, password); err == nil {
				return key, nil
			}
		}
	}
	if len(ids) == 0 {
		return Key{}, errors.New("the repository has no key file")
	}
	return Key{}, ErrPassphrase
}

// ErrPassphrase is returned if none of the passwords opens a repository.
var ErrPassphrase = errors.New("the passphrase does not open the repository: it needs the one that the schedule had at the time of the backup")

// location is an index's entry for a blob.
type location struct {
	ID           string `json:"id"`
	Offset       uint32 `json:"offset"`
	Length       uint32 `json:"length"`
	Uncompressed uint32 `json:"uncompressed_length"`
	pack         string
}

type verifier struct {
	files  Files
	key    Key
	zstd   *zstd.Decoder
	index  map[string]location
	packs  map[string][]byte
	cached int
}

// Verify reads all that a restore of the snapshot would, and checks it against its hashes. It returns
// the number of files, and tells progress the stored bytes that it has read and has to read.
// Its memory grows with the index, which a node has written, so servers must not call it.
func Verify(ctx context.Context, files Files, key Key, snapshot string, progress func(done, total int64)) (count int, err error) {
	v := &verifier{files: files, key: key, index: map[string]location{}, packs: map[string][]byte{}}
	if v.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(MaxFile)); err != nil {
		return 0, err
	}
	defer v.zstd.Close()
	if _, err := v.read(ctx, "config", ""); err != nil {
		return 0, err
	}
	var root struct{ Tree string }
	if err := errors.Join(v.readJSON(ctx, Snapshots, snapshot, &root), v.readIndex(ctx)); err != nil {
		return 0, err
	}
	content, count, err := v.walk(ctx, root.Tree)
	if err != nil {
		return 0, err
	}
	ids := slices.SortedFunc(maps.Keys(content), func(a, b string) int { return cmp.Compare(v.index[a].pack, v.index[b].pack) })
	var done, total int64
	for _, id := range ids {
		total += int64(v.index[id].Length)
	}
	for _, id := range ids {
		if _, err := v.blob(ctx, id); err != nil {
			return 0, fmt.Errorf("file %.200q: %w", content[id], err)
		}
		done += int64(v.index[id].Length)
		progress(done, total)
	}
	return count, nil
}

func (v *verifier) read(ctx context.Context, kind, id string) ([]byte, error) {
	sealed, err := v.files.Read(ctx, kind, id)
	if err != nil {
		return nil, err
	}
	plain, err := v.key.Decrypt(sealed)
	if err != nil {
		return nil, fmt.Errorf("%s %.8s is damaged: %w", kind, id, err)
	}
	return plain, nil
}

func (v *verifier) readJSON(ctx context.Context, kind, id string, value any) error {
	const compressed = 2 // the first byte, where JSON has a bracket
	plain, err := v.read(ctx, kind, id)
	if err != nil {
		return err
	}
	if len(plain) > 0 && plain[0] == compressed {
		plain, err = v.zstd.DecodeAll(plain[1:], nil)
	}
	if err == nil {
		err = json.Unmarshal(plain, value)
	}
	if err != nil {
		return fmt.Errorf("%s %.8s is damaged: %w", kind, id, err)
	}
	return nil
}

func (v *verifier) readIndex(ctx context.Context) error {
	ids, err := v.files.IDs(ctx, Index)
	if err != nil {
		return err
	}
	for _, id := range ids {
		var index struct {
			Packs []struct {
				ID    string
				Blobs []location
			}
		}
		if err := v.readJSON(ctx, Index, id, &index); err != nil {
			return err
		}
		for _, pack := range index.Packs {
			for _, blob := range pack.Blobs {
				blob.pack = pack.ID
				v.index[blob.ID] = blob
			}
		}
	}
	return nil
}

// walk returns the blobs of the files below a tree, each with the name of a file that needs it.
func (v *verifier) walk(ctx context.Context, root string) (content map[string]string, files int, err error) {
	content = map[string]string{}
	counts := map[string]int{} // equal directories share a tree
	var visit func(id string, depth int) (int, error)
	visit = func(id string, depth int) (int, error) {
		if count, seen := counts[id]; seen {
			return count, nil
		}
		if depth > 4096 {
			return 0, errors.New("the directories are nested too deeply")
		}
		var tree struct {
			Nodes []struct {
				Name, Type, Subtree string
				Content             []string
			}
		}
		plain, err := v.blob(ctx, id)
		if err == nil {
			err = json.Unmarshal(plain, &tree)
		}
		if err != nil {
			return 0, fmt.Errorf("directory %.8s: %w", id, err)
		}
		count := 0
		for _, node := range tree.Nodes {
			for _, blob := range node.Content {
				content[blob] = node.Name
			}
			below := 1
			if node.Type == "dir" {
				if below, err = visit(node.Subtree, depth+1); err != nil {
					return 0, err
				}
			}
			count += below
		}
		counts[id] = count
		return count, nil
	}
	files, err = visit(root, 0)
	return content, files, err
}

func (v *verifier) blob(ctx context.Context, id string) ([]byte, error) {
	at, found := v.index[id]
	if !found || !IsID(at.pack) {
		return nil, fmt.Errorf("blob %.8s is in no index", id)
	}
	pack, found := v.packs[at.pack]
	if !found {
		var err error
		if pack, err = v.files.Read(ctx, Data, at.pack); err != nil {
			return nil, err
		}
		if v.cached += len(pack); v.cached > maxCached {
			v.packs, v.cached = map[string][]byte{}, len(pack)
		}
		v.packs[at.pack] = pack
	}
	end := int64(at.Offset) + int64(at.Length)
	if end > int64(len(pack)) {
		return nil, fmt.Errorf("pack %.8s is damaged: it is too short", at.pack)
	}
	plain, err := v.key.Decrypt(pack[at.Offset:end])
	if err == nil && at.Uncompressed > 0 {
		plain, err = v.zstd.DecodeAll(plain, nil)
	}
	if err == nil && ID(plain) != id {
		err = errors.New("a blob has the wrong hash")
	}
	if err != nil {
		return nil, fmt.Errorf("pack %.8s is damaged: %w", at.pack, err)
	}
	return plain, nil
}
