package nsrestore

import "slices"

// The decision about a claim is a table. Its input is four facts, each with exactly one value. A rule names a
// set of values for each fact, and exactly one rule matches each input, so the order of the rules means nothing.

// lineage says what has the saved claim's name in the cluster.
type lineage uint8

const (
	absent     lineage = 1 << iota // no claim
	original                       // the saved claim, or one that was restored from another of its backups
	filled                         // a claim that was restored from the chosen backup
	reattached                     // a claim that was restored without a backup
	namesake                       // an unrelated claim

	related  = original | filled | reattached
	anyClaim = related | namesake
)

// volumeState is the state of the volume that the claim in the cluster names, or else the saved claim.
type volumeState uint8

const (
	gone     volumeState = 1 << iota // there is none that the claim could get
	retained                         // the saved claim's volume has its data, and waits for the claim
	unbound                          // another volume exists, and is not bound yet
	missing                          // it is bound, and its node lacks the directory
	bound                            // it is bound, and may have newer data than any backup

	detached  = gone | retained | unbound
	anyVolume = detached | missing | bound
)

// source says which backup of the claim's files the request leads to.
type source uint8

const (
	noBackup source = 1 << iota // none, or only a dump, which an application would take for an empty volume
	newest                      // the user wants the newest data
	earlier                     // the user has named a time or a backup

	aBackup   = newest | earlier
	anySource = noBackup | aBackup
)

// mode says whether the data of an existing claim is to be replaced.
type mode uint8

const (
	preserve      mode = 1 << iota // no --overwrite for this claim
	replace                        // --overwrite
	finishReplace                  // --overwrite, which continues a restore; its volume has no backup yet

	replacing = replace | finishReplace
	anyMode   = preserve | replacing
)

// verdict is what happens to a claim.
type verdict string

const (
	// These bring data.
	fillNew     verdict = "create it, and fill a new volume"
	fillInPlace verdict = "fill the missing directory of its volume"
	fillAgain   verdict = "fill a new volume, because its restore was canceled"
	fillInstead verdict = "fill a new volume, and retain its present one"
	awaitFill   verdict = "wait for the volume that is being filled"
	rebind      verdict = "bind its retained volume"

	// These leave it as it is.
	keepData     verdict = "keep its data"
	keepRestored verdict = "keep the data that an earlier run has restored"

	// These make the command fail.
	holdPods       verdict = "name a volume without data, so that its pods wait"
	reportLost     verdict = "report that its data is lost"
	reportNoVolume verdict = "report that it has no volume"
	reportNamesake verdict = "report that another claim has its name"
	reportNoBackup verdict = "report that no backup can replace its data"
)

// claimFacts are the input of the decision. In a rule, each field is a set.
type claimFacts struct {
	claim  lineage
	volume volumeState
	source source
	mode   mode
}

type claimRule struct {
	when claimFacts
	then verdict
}

var claimRules = []claimRule{
	// A retained volume is newer than any backup.
	{claimFacts{absent, retained, noBackup | newest, anyMode}, rebind},
	{claimFacts{absent, retained, earlier, anyMode}, fillNew},
	{claimFacts{absent, anyVolume &^ retained, aBackup, anyMode}, fillNew},
	{claimFacts{absent, anyVolume &^ retained, noBackup, anyMode}, holdPods},

	// A directory that is missing has nothing to lose.
	{claimFacts{related, missing, aBackup, anyMode}, fillInPlace},
	{claimFacts{anyClaim, missing, noBackup, anyMode}, reportLost},

	// Only --overwrite takes a bound volume from its claim.
	{claimFacts{related, bound, anySource, preserve}, keepData},
	{claimFacts{related, bound, aBackup, replace}, fillInstead},
	{claimFacts{related, bound, noBackup, replace}, reportNoBackup},
	{claimFacts{filled | reattached, bound, anySource, finishReplace}, keepRestored},
	{claimFacts{original, bound, aBackup, finishReplace}, fillInstead},
	{claimFacts{original, bound, noBackup, finishReplace}, reportNoBackup},

	// An earlier run has created the claim, and its volume has not arrived.
	{claimFacts{filled, gone, aBackup, anyMode}, fillAgain},
	{claimFacts{filled, retained | unbound, aBackup, anyMode}, awaitFill},
	{claimFacts{reattached, retained, noBackup, anyMode}, rebind},
	{claimFacts{reattached, retained, aBackup, preserve | finishReplace}, rebind},
	{claimFacts{reattached, retained, aBackup, replace}, fillInstead},
	{claimFacts{reattached, gone | unbound, noBackup, anyMode}, holdPods},
	{claimFacts{reattached, gone | unbound, aBackup, preserve}, reportNoVolume},
	{claimFacts{reattached, gone | unbound, aBackup, replacing}, fillInstead},

	// The claim has lost its volume, or another command is giving it one.
	{claimFacts{original, detached, aBackup, preserve}, reportNoVolume},
	{claimFacts{original, detached, aBackup, replacing}, fillInstead},
	{claimFacts{original | filled, detached, noBackup, anyMode}, reportNoVolume},

	// A namesake never counts as restored.
	{claimFacts{namesake, anyVolume, aBackup, preserve}, reportNamesake},
	{claimFacts{namesake, anyVolume, aBackup, replacing}, fillInstead},
	{claimFacts{namesake, anyVolume &^ missing, noBackup, anyMode}, reportNoBackup},
}

func (r claimRule) matches(f claimFacts) bool {
	w := r.when
	return w.claim&f.claim != 0 && w.volume&f.volume != 0 && w.source&f.source != 0 && w.mode&f.mode != 0
}

func decide(f claimFacts) verdict {
	return claimRules[slices.IndexFunc(claimRules, func(r claimRule) bool { return r.matches(f) })].then
}
