package store

import "qdrouter/internal/problem"

// DetectProblems raises the problems that the statistics of a broker's store show.
func (s Stats) DetectProblems(broker, router string, raise problem.Raise) {
	who := "Broker " + broker + " of router " + router
	switch {
	case s.Failed != nil:
		raise(problem.StoreFailed.New(problem.Critical, broker, "%s has failed: %v", who, s.Failed).Advising(problem.RepairAdvice(s.Failed.Error())))
	case s.Deleted:
		raise(problem.StoreDeleted.New(problem.Critical, broker, "%s takes no durable messages, because the files in its dataDir have been deleted or moved; senders wait", who))
	case s.Full:
		raise(problem.DiskFull.New(problem.Critical, broker, "%s is full: its disk has too little free space, so it takes no durable messages; senders wait", who))
	}
	if s.Damaged > 0 {
		raise(problem.StoreDamaged.New(problem.Critical, broker, "%s has quarantined %s that it found corrupt on disk", who, problem.Messages(int64(s.Damaged))).
			Advising("check the disk, and back up an intact store; the count lasts until the router restarts"))
	}
}

// logIncident logs a fault that leaves the store usable, and adds it to the router's list of
// problems.
func (s *Store) logIncident(format string, args ...any) {
	s.opt.Logf(format, args...)
	s.opt.Problems.Note(problem.StoreDamaged.New(problem.Warning, s.dir, format, args...))
}
