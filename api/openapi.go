package api

import "net/http"

func (s *Server) serveOpenAPI(w http.ResponseWriter, r *http.Request, path string) {
	s.serveDocument(w, r, path)
}

func (s *Server) serveDiscovery(w http.ResponseWriter, r *http.Request, path string) bool {
	s.serveDocument(w, r, path)
	return true
}
