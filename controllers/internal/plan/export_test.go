package plan

// Most tests are external, because plantest imports this package.

const MaxSeparateEvents = maxSeparateEvents

var NewEvent = (*World).newEvent
