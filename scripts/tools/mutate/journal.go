package main

const storageDir = "cluster/storage/"

// inStorage is a mutation that a test of package storage must notice.
func inStorage(name, file, old, replacement, test string) mutation {
	m := mutation{name: "journal: " + name, file: storageDir + file, old: old, new: replacement, pkg: "./" + storageDir, test: test}
	if test == powerCuts {
		m.args = []string{"-seeds=2000"} // it stops at the first that fails
	}
	return m
}

const (
	powerCuts = "TestPowerCutAtEveryCall"
	fullRing  = "TestRingLastsOnAFullDisk"
)

var (
	// unsyncedRecord acknowledges what only the page cache has. The simulation must notice it, too.
	unsyncedRecord = inStorage("a record is not synced", "journal.go",
		"err := syncData(j.file); err != nil", "err := error(nil); err != nil", powerCuts)

	// journalMutations are the obvious mistakes of a journal in front of a database.
	journalMutations = []mutation{
		unsyncedRecord,
		inStorage("a failed sync counts", "journal.go",
			"err := syncData(j.file); err != nil", "err := syncData(j.file); err != nil && false", powerCuts),
		inStorage("bbolt is not synced", "boltstore.go",
			"MsgpackUseNewTimeFormat: true,", "MsgpackUseNewTimeFormat: true, NoSync: true,", powerCuts),
		inStorage("a new journal is not synced", "journal.go", "err := j.file.Sync(); err != nil", "err := error(nil); err != nil", powerCuts),
		inStorage("its name is not synced", "journal.go",
			"err := syncDir(filepath.Dir(path)); err != nil", "_ = filepath.Dir(path); false", powerCuts),
		inStorage("the mark precedes the sync", "journal.go",
			"if err := syncData(j.file)", "_ = j.mark(end, 0, 0)\nif err := syncData(j.file)", powerCuts),
		inStorage("the marks share a block", "journal.go", "int64(end.Sequence%markBlocks)", "0",
			"TestEitherMarkProvesTheRecordBeforeTheLast"),
		inStorage("a torn mark stays", "logfile.go", "range stored.badSlots {", "range stored.badSlots[:0] {", "TestTornMarkIsWrittenAgain"),
		inStorage("a replayed record is not written again", "logfile.go", "if err != nil || durable {", "if _ = durable; true {", powerCuts),
		inStorage("the page cache proves a record", "journal.go", "	readSingly(file)\n", "", powerCuts),
		inStorage("a sound record is written again", "logfile.go", "if err != nil || durable {", "if _ = durable; err != nil {", powerCuts),
		inStorage("no mark after a replay", "logfile.go", "if stored.unsynced != nil {", "if false {", "TestStartMarksTheLastRecord"),
		inStorage("records are overwritten too early", "logwrite.go",
			"return f.usedBlocks()+blocks <= limit", "return f.usedBlocks() <= limit", powerCuts),
		inStorage("a failed checkpoint frees records", "checkpoint.go",
			"	if err != nil {\n		return err\n	}\n\n	f.mu.Lock()", "	_ = err\n	f.mu.Lock()", powerCuts),
		inStorage("a checkpoint names its end first", "checkpoint.go", "return store(db, entries, values, absent)",
			"_ = storeValues(db, values, absent)\nreturn store(db, entries, values, absent)", powerCuts),
		inStorage("a checkpoint drops a later entry", "checkpoint.go", "if f.state.entries[e.Index] == e {", "if true {", powerCuts),
		inStorage("a checkpoint drops a later value", "checkpoint.go", "return sequence <= next.Sequence", "return true", powerCuts),
		inStorage("a checkpoint keeps a deleted end", "checkpoint.go", "err == nil && have > last", "false", powerCuts),
		inStorage("bbolt goes on after a failed sync", "checkpoint.go", "		if f.boltFailing.Load() {", "		if false {", powerCuts),
		inStorage("a replay takes bbolt's bounds", "replay.go", "s.first, s.last = base.First, base.Last", "", powerCuts),
		inStorage("withdrawn entries are adopted", "replay.go", "if withdrawn && !r.synced {", "if withdrawn && false {", powerCuts),
		inStorage("a large batch needs no checkpoint", "logwrite.go",
			"if err := f.checkpoint(); err != nil {", "if err := error(nil); err != nil {", powerCuts),
		inStorage("a torn record counts as damage", "journalreader.go", "case !r.synced:", "case false:", powerCuts),
		inStorage("a body is not verified", "journalreader.go",
			"if crc32.Checksum(body, castagnoli) != h.BodySum {", "if crc32.Checksum(body, castagnoli) != h.BodySum && false {", powerCuts),
		inStorage("a stop leaves records behind", "checkpoint.go", "func (f *logFile) endJournal() error {\n	if err := f.checkpoint()",
			"func (f *logFile) endJournal() error {\n	if err := error(nil)", powerCuts),
		inStorage("a write waits for the checkpoint", "logwrite.go", "f.startCheckpoint()", "f.tryCheckpoint()", powerCuts),
		inStorage("a mark proves nothing", "journalreader.go", " || sequence <= j.mark.Sequence}", "}", "TestDamagedJournalIsRepaired"),
		inStorage("a successor proves nothing", "journalreader.go", "sequence < highest || ", "", "TestSuccessorProvesARecord"),
		inStorage("an earlier journal is taken", "journalreader.go", "if last < start.Sequence {", "if false {", "TestFilesOfDifferentMoments"),
		inStorage("a later journal is ignored", "replay.go",
			"case j.mark.Sequence > s.base.Sequence:", "case false:", "TestFilesOfDifferentMoments"),
		inStorage("a start leaves no trace in bbolt", "logwrite.go", "		f.tryCheckpoint()\n	case", "	case", "TestFilesOfDifferentMoments"),
		inStorage("another course is continued", "journalreader.go",
			"h != nil && h.Previous != previous.Change", "false", "TestJournalOfAnotherCourseIsDamage"),
		inStorage("bbolt's end is not checked", "replay.go",
			"if s.has(index) && b.last < index {", "if false {", "TestWrongPageNumberHidesNoEntry"),
		inStorage("bbolt's end is not checked after a stop", "replay.go",
			"case j.mark.TxID == b.txID && ", "case false && ", "TestWrongPageNumberHidesNoEntry"),
		inStorage("an earlier release is accused", "replay.go", "j.mark.TxID == b.txID && ", "", "TestLogThatAnEarlierReleaseHasChangedOpens"),
		inStorage("a salvage forgets a lost vote", "salvagelog.go", "if stored.lostValues {", "if false {", "TestDamagedJournalIsRepaired"),
		inStorage("a salvage keeps replaced entries", "replay.go",
			"lost.From <= index && index <= lost.To", "lost.From <= index && false", "TestDamagedJournalIsRepaired"),
		inStorage("the scrub leaves it out", "scrub.go",
			"return j.verify(from, to)", "_ = from\nreturn j.verify(to, to)", "TestRunningJournalIsRewritten"),
		inStorage("no reserve for votes in the ring", "logwrite.go", "limit -= limit / 16", "", fullRing),
		inStorage("large records are taken on a full disk", "logwrite.go", "if blocks > 1 && f.boltFailing.Load() {", "if false {", fullRing),
		inStorage("each write retries a checkpoint", "checkpoint.go", "return !tooSoon && ", "_ = tooSoon\nreturn ", fullRing),
		inStorage("each refused append tries bbolt", "refusal.go", "begun.Before(f.refusal.until)", "false", "TestRefusedAppendsShareOneAttempt"),
		inStorage("checksums lack the journal's ID", "checksum.go", "	for _, p := range parts {",
			"if len(parts[0]) == len(journalID{}) {\nparts = parts[1:]\n}\nfor _, p := range parts {", "TestRecordOfAnotherJournalIsIgnored"),
		inStorage("a header is believed against its witness", "journalreader.go",
			"case h == nil, witness != nil && *witness != h.Change:", "case h == nil:", "TestWitnessOutweighsAHeader"),
		inStorage("a misplaced header is believed", "journalreader.go", "if misplaced || ", "if _ = misplaced; ", "TestMisplacedHeaderIsIgnored"),
		inStorage("a later deletion does not shorten a lost range", "replay.go", "if lost.To > s.last {", "if false {", "TestDeletionShortensALostRange"),
		inStorage("an unreadable block loses the file", "journalfile.go", "case !isUnreadable(err):", "default:", "TestUnreadableBlockIsAGarbledOne"),
		inStorage("a log without marks forgets that", "logfile.go", "return f.set(mayBeOld())", "return f.set(nil)", "TestLogWithoutMarksIsOld"),
		inStorage("a broken end passes without marks", "journalreader.go", "(!ends || highest > end.Sequence)", "ends && false", "TestMoreThanTheMarksIsDamage"),
		inStorage("a failed direct write stays", "logdirect.go", "trim(db, f.state.first, f.state.last)", "error(nil)", powerCuts),
		inStorage("a failed direct vote stays", "logdirect.go", "f.state.doubt(c.values)", "", powerCuts),
		inStorage("a vote takes several transactions", "boltvalues.go", "	tx, err := handleOf(db)",
			"for _, key := range keys {\n_ = db.Set([]byte(key), values[key])\n}\ntx, err := handleOf(db)", powerCuts),
		inStorage("a damaged snapshot replaces the log", "bounded.go", "err := l.snapshots.verifyLatest(); err != nil", "err := error(nil); err != nil",
			"TestStartKeepsTheLogBeforeADamagedSnapshot"),
		inStorage("Btrfs copies the journal's blocks", "journal.go", "j.copiesOnWrite, err = overwriteInPlace(j.file); err != nil", "_ = overwriteInPlace; false", "TestReserveHoldsOnBtrfs"),
	}
)
