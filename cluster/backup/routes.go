package backup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
)

const (
	// PathReport responds to a GET with a Report, which holds no secrets. With the query
	// summary=true it leaves out the backups, and waits for no disk or S3 server.
	PathReport = wire.PathPrefix + "backups"

	// The others are for administrators.

	// PathSchedule takes a POST of a Change, and responds with a ScheduleInfo.
	PathSchedule = Path + "/schedule"
	// PathPassphrase responds to a GET with the text of a passphrase file.
	PathPassphrase = Path + "/passphrase"
	// PathPassphraseSaved takes an empty POST, which says that the passphrase has been saved in a file.
	PathPassphraseSaved = PathPassphrase + "/saved"
	// PathFile responds to a GET with a scheduled backup. The query has the name and the kind of
	// an Entry, and the request must go to its server, if it has one.
	PathFile = Path + "/file"
)

// pathPeriods is where a server of v0.11.0 forwards a Change with periods. It means the same as PathSchedule.
const pathPeriods = PathSchedule + "/periods"

// QueryDeleted in a request for PathReport names a namespace, for Report.Deleted.
const QueryDeleted = "deleted"

// QueryCompare in a request for Path says that the backup will not be kept.
const QueryCompare = "compare"

// maxChange limits the JSON of a Change, which may hold a bundle of CA certificates.
const maxChange = 512 << 10

// maxImageCopy limits the JSON of an imported.Copy.
const maxImageCopy = 4 << 10

// Register adds the routes for administrators and nodes on the API port.
func (s *Service) Register(mux routes.Mux) {
	mux.Handle("GET "+PathReport, rpc.NoBody(func(r *http.Request) (*Report, error) { return s.report(r.Context(), queryOf(r)), nil }))
	mux.Handle("POST "+PathSchedule, s.serveChange)
	mux.Handle("GET "+PathPassphrase, s.servePassphrase)
	mux.Handle("POST "+PathPassphraseSaved, rpc.NoBody(s.servePassphraseSaved))
	mux.Handle("GET "+PathFile, s.serveFile)
	mux.Handle("GET "+imported.PathList, s.serveImageList)
	mux.Handle("POST "+imported.PathCopy, rpc.JSON(maxImageCopy, s.serveImageCopy))
	s.volumes.Register(mux)
}

// ServeLink serves PathReport to the other servers, with this server's part.
func (s *Service) ServeLink(w http.ResponseWriter, r *http.Request) error {
	return rpc.Respond(w, http.StatusOK, s.part(r.Context(), queryOf(r)))
}

// serveChange refuses a field that it does not know, which the caller would take for stored.
func (s *Service) serveChange(w http.ResponseWriter, r *http.Request) error {
	body, err := rpc.ReadBody(w, r, maxChange)
	if err != nil {
		return err
	}
	var c Change
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&c); err != nil {
		return rpc.Errorf(http.StatusBadRequest, "read the change: %w", err)
	}
	if c.Passphrase != "" && !s.cfg.KeyHolder(r) {
		return rpc.Errorf(http.StatusUnauthorized, "%s", routes.NeedsCertificate)
	}
	info, err := s.change(r.Context(), c)
	switch {
	case errors.Is(err, errRefused):
		return rpc.Errorf(http.StatusUnprocessableEntity, "%s", displayed(err))
	case err != nil:
		return errors.New(displayed(err))
	}
	return rpc.Respond(w, http.StatusOK, info)
}

// servePassphrase needs no quorum if that is lost: the passphrase is wanted most then.
func (s *Service) servePassphrase(w http.ResponseWriter, r *http.Request) error {
	if s.cfg.Node.Ready() == nil {
		if err := s.cfg.Node.ReadIndex(r.Context()); err != nil {
			return fmt.Errorf("the cluster is unavailable: %w", err)
		}
	}
	p, err := readPolicy(s.cfg.Source.Store.View())
	if err == nil && p.Passphrase == "" {
		err = errors.New("the cluster has no backup schedule, and so no passphrase: turn it on with `sheepctl backup schedule --interval 6h`")
	}
	if err != nil {
		return rpc.Errorf(http.StatusConflict, "%w", err)
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Cache-Control", "no-store")
	if _, err := w.Write(passphraseText(p.Passphrase, p.Earlier)); err != nil {
		s.cfg.Source.Logger.Debug("send the passphrase", "error", err)
	}
	return nil
}

func (s *Service) serveFile(w http.ResponseWriter, r *http.Request) error {
	name := r.FormValue("name")
	store := s.storeOf(r.FormValue("kind"), name)
	if store == nil {
		return rpc.Errorf(http.StatusConflict, "server %s has no such backup: see `sheepctl backup list`", s.cfg.Source.Name)
	}
	file, _, err := store.Range(r.Context(), name, 0, 0)
	if err != nil {
		return rpc.Errorf(http.StatusConflict, "%w", err)
	}
	defer file.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	if _, err := io.Copy(w, file); err != nil {
		s.cfg.Source.Logger.Warn("backup download was interrupted", "remote", r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler) // the receiver must see a broken response
	}
	return nil
}

// storeOf returns nil unless this server has a place for such an Entry.
func (s *Service) storeOf(kind, name string) vault.Store {
	if kind == KindDeleted && IsDeletedName(name) {
		return s.deletions.dir()
	}
	for _, k := range s.keepers() {
		if k.kind == kind && IsName(name) {
			return k.target
		}
	}
	return nil
}
