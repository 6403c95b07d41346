package api

import "github.com/shepherd-project/shepherd/api/token"

// OIDC returns the provider that authenticates users, or nil if there is none.
func (s *Server) OIDC() *token.Provider { return s.provider }
