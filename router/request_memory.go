package router

// Charge adds bytes to the memory account of the requester's connection, for decoding or answering the request. It charges nothing
// and returns false if messageMemory has no space for them. A negative number refunds an earlier charge. A request without a
// connection is not charged, and always succeeds.
func (q *Request) Charge(bytes int64) bool {
	if q.conn == nil {
		return true
	}
	if bytes > 0 && !q.conn.account.Fits(int(bytes)) {
		return false
	}
	q.conn.account.Charge(int(bytes))
	return true
}
