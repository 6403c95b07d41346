package disk

// Raft stores a vote with two calls: the vote's term, and then the candidate. Here they become one
// transaction. Written alone, the term would turn the previous vote into one of the new term. After a crash
// or a failed second write, Raft would repeat that vote without comparing logs.

// The keys of Raft's vote.
const (
	keyVoteTerm  = "LastVoteTerm"
	keyCandidate = "LastVoteCand"
)

// combines reports whether the key is the given part of a vote that is written in one transaction.
func (s *Store) combines(key []byte, part string) bool {
	return string(key) == part && s.cfg.Files.OnDisk()
}

// writeVote stores the candidate with the term that Raft has set just before.
func (s *Store) writeVote(candidate []byte) error {
	return s.record("write "+keyCandidate, len(candidate), func() error { return s.cfg.Files.SetVote(s.voteTerm, candidate) })
}
