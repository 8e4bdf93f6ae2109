package router

// A lossGauge gives access to the packet loss of a connection to another router (RT E46b). A sender
// may keep it after the connection has ended. A nil gauge reports no loss.
type lossGauge struct{ wire lossyWire }

// A lossyWire is a Wire that knows about the lost packets of its connection.
type lossyWire interface {
	// HeldUp returns the share of the recent data that has waited for a lost packet, from 0 to 1.
	HeldUp() float64
	// FitUnsent lets the kernel hold as much unsent data as it needs to fill the path despite the loss.
	FitUnsent()
}

func newLossGauge(w Wire) *lossGauge {
	if lossy, ok := w.(lossyWire); ok {
		return &lossGauge{lossy}
	}
	return nil
}

func (g *lossGauge) heldUp() float64 {
	if g == nil {
		return 0
	}
	return g.wire.HeldUp()
}

func (g *lossGauge) fitUnsent() {
	if g != nil {
		g.wire.FitUnsent()
	}
}
