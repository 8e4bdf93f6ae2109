package queue

// extras holds the state that only a few queues need. A queue allocates it on first use, because an
// idle queue may use only 2 KB in all.
type extras struct {
	annotations        map[Seq][]byte // the annotations that outcomes have added, by message
	annotationSize     int64          // the bytes of memory that annotations use; see Queue.AnnotationSize
	annotationsDropped uint64
	formats            map[Seq]uint32 // the message-format of each message for which it is not 0
	aside              map[Seq]bool   // acquired messages that no consumer holds; see Queue.SetAside
	proposedDelays     map[Seq]Op     // each Redeliver with a redelivery delay that is not applied yet, moved by the steps of the clock since

	lastValues *lastValues // the index of a last-value queue; nil until a message needs it
	replaced   uint64      // the number of messages dequeued with the reason Replaced

	sign    func(*Message) uint64 // computes a message's signature; see Queue.SetSigner
	signers uint32                // counts the calls of SetSigner; cached selector signatures of an earlier call are invalid
}

func (q *Queue) ensureExtras() *extras {
	if q.extras == nil {
		q.extras = &extras{annotations: map[Seq][]byte{}, formats: map[Seq]uint32{}}
	}
	return q.extras
}

// annotationsOf returns the annotations of a message without its delay, or nil.
func (q *Queue) annotationsOf(s Seq) []byte {
	if q.extras == nil {
		return nil
	}
	return q.extras.annotations[s]
}

func (q *Queue) setAnnotations(s Seq, annotations []byte) {
	if annotations == nil && q.extras == nil {
		return
	}
	x := q.ensureExtras()
	x.annotationSize += AnnotationFootprint(annotations) - AnnotationFootprint(x.annotations[s])
	if annotations == nil {
		delete(x.annotations, s)
	} else {
		x.annotations[s] = annotations
	}
}

// AnnotationFootprint returns how much the annotations of one message add to
// [Queue.AnnotationSize].
func AnnotationFootprint(annotations []byte) int64 {
	if annotations == nil {
		return 0
	}
	return annotationOverhead + int64(len(annotations))
}

// AnnotationSize returns how many bytes of memory the annotations that outcomes have added take,
// including proposed ones. They are part of [Queue.Resident], but not of the queue's size.
func (q *Queue) AnnotationSize() int64 {
	if q.extras == nil {
		return 0
	}
	return q.extras.annotationSize
}

// CountDroppedAnnotations counts a message that has lost the message annotations which a consumer's
// modified outcome asked to add, and returns the new count.
func (q *Queue) CountDroppedAnnotations() uint64 {
	q.ensureExtras().annotationsDropped++
	return q.extras.annotationsDropped
}
