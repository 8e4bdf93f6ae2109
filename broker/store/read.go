package store

import (
	"encoding/binary"
	"errors"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
)

// parseRecord verifies the record of a message and decodes it into m.
func parseRecord(record []byte, q queue.ID, seq queue.Seq, m *queue.Message) error {
	b, err := contentOf(record, frameMessage, q, seq)
	if err != nil {
		return err
	}
	return parseMessage(b, m)
}

// piecesNeeded returns the number of separately stored payload pieces that belong to an intact
// message record.
func piecesNeeded(record []byte, q queue.ID, seq queue.Seq) uint32 {
	if len(record) <= checksumSize || record[checksumSize]&inPieces == 0 {
		return 0
	}
	var m queue.Message
	if parseRecord(record, q, seq, &m) != nil {
		return 0
	}
	return (m.Size-1)/pieceSize + 1
}

// pieceOf returns the record of piece i of a large message, or nil if it is missing.
func pieceOf(tx *bbolt.Tx, q queue.ID, seq queue.Seq, i uint32) []byte {
	if pieces := bucketOf(tx, framePiece, q); pieces != nil {
		return pieces.Get(pieceKey(seq, i))
	}
	return nil
}

// filePayload returns a copy of the payload of a message of the file, which parseMessage has
// decoded into m.
func filePayload(tx *bbolt.Tx, m *queue.Message, q queue.ID, seq queue.Seq) ([]byte, error) {
	if !isReference(m) || q == payloadQueue {
		return payloadOf(m, func(i uint32) []byte { return pieceOf(tx, q, seq, i) }, q, seq)
	}
	return sharedPayloadOf(m, func(id queue.Seq) ([]byte, error) {
		var shared queue.Message
		payloads := bucketOf(tx, frameMessage, payloadQueue)
		if payloads == nil {
			return nil, ErrDamaged
		}
		if err := parseRecord(payloads.Get(keyOf(id)), payloadQueue, id, &shared); err != nil {
			return nil, err
		}
		return filePayload(tx, &shared, payloadQueue, id)
	})
}

// payloadOf returns a copy of the payload of m, which parseMessage has decoded. piece returns the
// record of a piece. A missing or damaged piece yields ErrDamaged.
func payloadOf(m *queue.Message, piece func(uint32) []byte, q queue.ID, seq queue.Seq) ([]byte, error) {
	if m.Payload != nil {
		return append(make([]byte, 0, m.Size), m.Payload...), nil
	}
	var payload []byte
	for i := uint32(0); len(payload) < int(m.Size); i++ {
		b, err := contentOf(piece(i), framePiece, q, seq)
		if err != nil || len(b) <= 4 || binary.BigEndian.Uint32(b) != i {
			return nil, ErrDamaged
		}
		if payload == nil {
			payload = make([]byte, 0, m.Size)
		}
		payload = append(payload, b[4:]...)
	}
	return payload, nil
}

// Read calls f with the payload of each message in seqs, in that order, and skips messages that the
// store does not have. f may keep the payload. A nil payload means that the record is damaged: the
// store quarantines it, and the caller must dequeue it.
func (s *Store) Read(q queue.ID, seqs []queue.Seq, f func(queue.Seq, []byte)) error {
	payloads := make([][]byte, len(seqs))
	found := make([]bool, len(seqs))
	var damaged []messageRef
	keep := func(i int, payload []byte, err error) {
		found[i], payloads[i] = true, payload
		if err != nil {
			damaged = append(damaged, messageRef{q, seqs[i]})
		}
	}
	// The journals are read first: a message that has left them is in the file by then.
	if err := s.readJournals(q, seqs, keep); err != nil {
		return err
	}
	err := s.file.view(func(tx *bbolt.Tx) error {
		messages := bucketOf(tx, frameMessage, q)
		for i, seq := range seqs {
			if found[i] || messages == nil {
				continue
			}
			if record := messages.Get(keyOf(seq)); record != nil {
				var m queue.Message
				err := parseRecord(record, q, seq, &m)
				var payload []byte
				if err == nil {
					payload, err = filePayload(tx, &m, q, seq)
				}
				keep(i, payload, err)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.quarantine(damaged)
	for i, seq := range seqs {
		if found[i] {
			f(seq, payloads[i])
		}
	}
	return nil
}

// readJournals calls keep for each payload that is in a journal, with its index in seqs. Damage is
// passed to keep; any other error is returned.
func (s *Store) readJournals(q queue.ID, seqs []queue.Seq, keep func(int, []byte, error)) error {
	s.journalMu.RLock()
	defer s.journalMu.RUnlock()
	for i, seq := range seqs {
		for _, j := range []*journal{s.current, s.other} {
			at, ok := j.changes.offsetOf(q, seq)
			if !ok {
				continue
			}
			payload, err := j.readPayload(at, q, seq)
			if err != nil && !errors.Is(err, ErrDamaged) {
				return err
			}
			keep(i, payload, err)
			break // the older journal may have a deleted queue with this id
		}
	}
	return nil
}
