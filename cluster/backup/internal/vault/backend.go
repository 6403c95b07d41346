package vault

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"regexp"
	"slices"
	"strconv"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
)

const (
	// listType is that of a listing with sizes.
	listType = "application/vnd.x.restic.rest.v2"
	// maxBuffered limits an upload that is read into memory, which only a server's own restic sends.
	maxBuffered = 32 << 20
)

var (
	pathPattern  = regexp.MustCompile(`^/(?:(config)|(data|index|keys|locks|snapshots)/([0-9a-f]{64})?)$`)
	rangePattern = regexp.MustCompile(`^bytes=(\d{1,12})-(\d{0,12})$`)
)

// Backend serves one repository at the path /, in restic's REST protocol.
//
// Locks are accepted and never stored, because a key that may not delete could not remove them. The
// callers keep a prune from overlapping with a backup.
type Backend struct {
	Repository *Repository
	// Password opens the only key file that the client sees. The stored ones would let it guess
	// the cluster's passphrase offline. If Password is empty, it sees those.
	Password string
	// Allow is asked before a write takes effect. Without it the repository is read-only.
	Allow func(context.Context) error
	// Trusted lets the client delete, and list packs. Others can only add files, each under its hash.
	Trusted bool
	// Snapshots, unless it is nil, hides all others from listings.
	Snapshots []string
	// Failed is told the errors of the store.
	Failed func(error)
}

// statusError is the client's fault.
type statusError struct {
	status int
	error
}

func refuse(status int, text string) error { return statusError{status, errors.New(text)} }

func (b *Backend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	err := b.serve(w, r)
	if err == nil {
		return
	}
	status := http.StatusInternalServerError // not 502 to 504, with which an agent would blame this server
	switch refusal, refused := errors.AsType[statusError](err); {
	case refused:
		status = refusal.status
	case errors.Is(err, fs.ErrNotExist):
		status = http.StatusNotFound
	case errors.Is(err, bucket.ErrDenied):
		status = http.StatusForbidden // restic does not retry it
		b.Failed(err)
	case r.Context().Err() == nil:
		b.Failed(err)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(wire.Error{Message: err.Error()}) // if it fails, the client has gone
}

func (b *Backend) serve(w http.ResponseWriter, r *http.Request) error {
	m := pathPattern.FindStringSubmatch(r.URL.Path)
	if m == nil {
		return refuse(http.StatusNotFound, "a restic repository has no such path")
	}
	kind, id := m[1]+m[2], m[3]
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	switch {
	case reads && id == "" && kind != config:
		return b.list(w, r, kind)
	case reads:
		return b.read(w, r, kind, id)
	case kind == restic.Locks:
		_, err := io.Copy(io.Discard, io.LimitReader(r.Body, maxSmall))
		return err
	case b.Allow == nil:
		return refuse(http.StatusForbidden, "the repository is read-only")
	case id == "" || kind == restic.Keys:
		return refuse(http.StatusForbidden, "the keys and the configuration of the repository cannot be changed")
	case r.Method == http.MethodPost:
		return b.write(r, kind, id)
	case r.Method != http.MethodDelete || !b.Trusted:
		return refuse(http.StatusForbidden, "the repository is append-only")
	}
	if err := b.Allow(r.Context()); err != nil {
		return err
	}
	return b.Repository.Store.Delete(r.Context(), b.Repository.name(kind, id))
}

func (b *Backend) keyFile() ([]byte, error) {
	return b.Repository.Key.File(b.Password, restic.CostRandom)
}

func (b *Backend) list(w http.ResponseWriter, r *http.Request, kind string) (err error) {
	var files []bucket.Object
	switch {
	case kind == restic.Locks:
	case kind == restic.Data && !b.Trusted:
		return refuse(http.StatusForbidden, "packs cannot be listed")
	case kind == restic.Keys && b.Password != "":
		var file []byte
		file, err = b.keyFile()
		files = []bucket.Object{{Name: restic.ID(file), Size: int64(len(file))}}
	default:
		files, err = b.Repository.list(r.Context(), kind)
	}
	if err != nil {
		return err
	}
	listed := []ListedFile{}
	for _, f := range files {
		if kind != restic.Snapshots || b.Snapshots == nil || slices.Contains(b.Snapshots, f.Name) {
			listed = append(listed, ListedFile{f.Name, f.Size})
		}
	}
	w.Header().Set("Content-Type", listType)
	_ = json.NewEncoder(w).Encode(listed) // if it fails, the client has gone
	return nil
}

// ListedFile is an entry of a listing.
type ListedFile struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
}

func (b *Backend) read(w http.ResponseWriter, r *http.Request, kind, id string) error {
	offset, length, err := parseRange(r.Header.Get("Range"))
	if err != nil {
		return err
	}
	var body io.ReadCloser = http.NoBody
	var size int64
	switch name := b.Repository.name(kind, id); {
	case kind == restic.Locks:
		return fs.ErrNotExist
	case kind == restic.Keys && b.Password != "":
		file, err := b.keyFile()
		if err != nil || id != restic.ID(file) || offset > 0 {
			return errors.Join(fs.ErrNotExist, err)
		}
		body, size = io.NopCloser(bytes.NewReader(file)), int64(len(file))
	case r.Method == http.MethodHead:
		size, err = b.Repository.Store.Size(r.Context(), name)
	default:
		body, size, err = b.Repository.Store.Range(r.Context(), name, offset, length)
	}
	if err != nil {
		return err
	}
	defer body.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	if offset > 0 || length > 0 {
		w.WriteHeader(http.StatusPartialContent)
	}
	if _, err := io.Copy(w, body); err != nil && r.Method == http.MethodGet {
		panic(http.ErrAbortHandler) // the client must see a broken response
	}
	return nil
}

// parseRange returns the length 0 for a range without an end.
func parseRange(header string) (offset, length int64, err error) {
	if header == "" {
		return 0, 0, nil
	}
	m := rangePattern.FindStringSubmatch(header)
	if m == nil {
		return 0, 0, refuse(http.StatusRequestedRangeNotSatisfiable, "only one range with a start is supported")
	}
	offset, err = strconv.ParseInt(m[1], 10, 64)
	if err != nil || m[2] == "" {
		return offset, 0, err
	}
	last, err := strconv.ParseInt(m[2], 10, 64)
	if err != nil || last < offset {
		return 0, 0, refuse(http.StatusRequestedRangeNotSatisfiable, "the range ends before its start")
	}
	return offset, last - offset + 1, nil
}

func (b *Backend) write(r *http.Request, kind, id string) error {
	ctx, size := r.Context(), r.ContentLength
	if size < 1 || size > restic.MaxFile || kind == restic.Snapshots && size > maxSmall {
		return refuse(http.StatusBadRequest, "the upload has no Content-Length, or is empty or too large")
	}
	weak, err := base64.StdEncoding.DecodeString(r.Header.Get("Content-MD5"))
	if err != nil || len(weak) != 0 && len(weak) != md5.Size {
		return refuse(http.StatusBadRequest, "the Content-MD5 is malformed")
	}
	strong, err := hex.DecodeString(id)
	if err != nil {
		return err
	}
	name := b.Repository.name(kind, id)
	body := &checkedBody{r: r.Body, left: size, hash: sha256.New(), want: strong, allow: func() error { return b.Allow(ctx) }}
	if b.Trusted && size <= maxBuffered { // for the MD5 that buckets with object lock require
		content := make([]byte, size)
		if _, err := io.ReadFull(body, content); err != nil {
			return err
		}
		return put(ctx, b.Repository.Store, name, content)
	}
	err = b.Repository.Store.Put(ctx, name, body, size, weak, strong)
	if refusal := body.refusal.Load(); refusal != nil {
		return *refusal
	}
	return err
}
