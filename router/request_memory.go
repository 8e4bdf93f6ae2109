package router

// Charge adds bytes to the account of the connection that the request came on, for the memory that decoding or answering it
// takes. It charges nothing and returns false if messageMemory has no space for them. A negative number returns what was charged.
func (q *Request) Charge(bytes int64) bool {
	if q.conn == nil {
		return true
	}
	if bytes > 0 && !q.conn.account.takes(int(bytes)) {
		return false
	}
	q.conn.account.keep(int(bytes))
	return true
}
