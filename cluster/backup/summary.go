package backup

import "context"

// Summary asks all servers for the state of their targets, and lists no backups. It needs no leader.
func (s *Service) Summary(ctx context.Context) *Report { return s.report(ctx, query{}) }
