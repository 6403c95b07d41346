package backup

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/port"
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

// needsCertificate is the refusal of what the role cluster-admin does not allow.
const needsCertificate = "an administrator certificate is required: the backups' passphrase and downloads of backups " +
	"need a server's admin.kubeconfig"

// Register adds the paths for administrators and nodes to the API port's mux.
func (s *Service) Register(mux *http.ServeMux) {
	admin := func(next http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if s.cfg.Source.Admin(r) {
				next(w, r)
			} else {
				s.fail(w, http.StatusUnauthorized, needsCertificate)
			}
		}
	}
	mux.HandleFunc("GET "+PathReport, admin(s.ServeReport))
	mux.HandleFunc("POST "+PathSchedule, admin(s.serveChange))
	mux.HandleFunc("GET "+PathPassphrase, admin(s.servePassphrase))
	mux.HandleFunc("POST "+PathPassphraseSaved, admin(s.servePassphraseSaved))
	mux.HandleFunc("GET "+PathFile, admin(s.serveFile))
	mux.HandleFunc("GET "+imported.PathList, admin(s.serveImageList))
	mux.HandleFunc("POST "+imported.PathCopy, admin(s.serveImageCopy))
	s.volumes.Register(mux, admin)
}

// ServeReport serves PathReport. The caller has authorized the request.
func (s *Service) ServeReport(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		s.fail(w, http.StatusMethodNotAllowed, "only GET is supported")
		return
	}
	respond(w, s.cfg.Source.Logger, http.StatusOK, s.report(r.Context(), queryOf(r)))
}

// ServeLink serves PathReport to the other servers, with this server's part.
func (s *Service) ServeLink(w http.ResponseWriter, r *http.Request) {
	respond(w, s.cfg.Source.Logger, http.StatusOK, s.part(r.Context(), queryOf(r)))
}

func (s *Service) serveChange(w http.ResponseWriter, r *http.Request) {
	var c Change
	body, err := port.ReadBody(w, r, maxChange)
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(body))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(&c)
	}
	if err != nil {
		s.fail(w, http.StatusBadRequest, "read the change: "+err.Error())
		return
	}
	if mayChoose := s.cfg.Source.KeyHolder; c.Passphrase != "" && mayChoose != nil && !mayChoose(r) {
		s.fail(w, http.StatusUnauthorized, needsCertificate)
		return
	}
	switch info, err := s.change(r.Context(), c); {
	case errors.Is(err, errRefused):
		s.fail(w, http.StatusUnprocessableEntity, displayed(err))
	case err != nil:
		s.fail(w, http.StatusServiceUnavailable, displayed(err))
	default:
		respond(w, s.cfg.Source.Logger, http.StatusOK, info)
	}
}

// servePassphrase needs no quorum if that is lost: the passphrase is wanted most then.
func (s *Service) servePassphrase(w http.ResponseWriter, r *http.Request) {
	if s.cfg.Node.Ready() == nil {
		if err := s.cfg.Node.ReadIndex(r.Context()); err != nil {
			s.fail(w, http.StatusServiceUnavailable, "the cluster is unavailable: "+err.Error())
			return
		}
	}
	p, err := readPolicy(s.cfg.Source.Store.View())
	if err == nil && p.Passphrase == "" {
		err = errors.New("the cluster has no backup schedule, and so no passphrase: turn it on with `sheepctl backup schedule --interval 6h`")
	}
	if err != nil {
		s.fail(w, http.StatusConflict, err.Error())
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Cache-Control", "no-store")
	if _, err := w.Write(passphraseText(p.Passphrase, p.Earlier)); err != nil {
		s.cfg.Source.Logger.Debug("send the passphrase", "error", err)
	}
}

func (s *Service) serveFile(w http.ResponseWriter, r *http.Request) {
	name := r.FormValue("name")
	store := s.storeOf(r.FormValue("kind"), name)
	if store == nil {
		s.fail(w, http.StatusConflict, "server "+s.cfg.Source.Name+" has no such backup: see `sheepctl backup list`")
		return
	}
	file, _, err := store.Range(r.Context(), name, 0, 0)
	if err != nil {
		s.fail(w, http.StatusConflict, err.Error())
		return
	}
	defer file.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	if _, err := io.Copy(w, file); err != nil {
		s.cfg.Source.Logger.Warn("backup download was interrupted", "remote", r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler) // the receiver must see a broken response
	}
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

func (s *Service) fail(w http.ResponseWriter, code int, message string) {
	respond(w, s.cfg.Source.Logger, code, wire.Error{Message: message})
}

func respond(w http.ResponseWriter, logger hclog.Logger, code int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	if err := json.NewEncoder(w).Encode(value); err != nil {
		logger.Debug("send the response", "error", err)
	}
}
