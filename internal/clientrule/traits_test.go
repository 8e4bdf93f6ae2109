package clientrule

import (
	"math"
	"testing"

	"qdrouter/amqp"
)

// A library is what a client library announces with its default options.
type library struct {
	open  amqp.Open
	begin amqp.Begin
}

func named(product any) amqp.Raw {
	return amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: product}})
}

// RT F54a. Each case is a library with one of the options that applications set in the open.
func TestTraitsOfEachLibraryWithChangedOptions(t *testing.T) {
	const defaults, otherChannelMax = "defaults", "channel-max 100"
	options := map[string]func(*amqp.Open){
		defaults:               func(*amqp.Open) {},
		"max-frame-size 1 MiB": func(o *amqp.Open) { o.MaxFrameSize = amqp.Some[uint32](1 << 20) },
		"go-amqp's frame size": func(o *amqp.Open) { o.MaxFrameSize = amqp.Some[uint32](65536) },
		"no max-frame-size":    func(o *amqp.Open) { o.MaxFrameSize = amqp.Opt[uint32]{} },
		otherChannelMax:        func(o *amqp.Open) { o.ChannelMax = amqp.Some[uint16](100) },
		"Proton's channel-max": func(o *amqp.Open) { o.ChannelMax = amqp.Some[uint16](32767) },
		"properties": func(o *amqp.Open) {
			if o.Properties == nil { // a library that names its product keeps that name
				o.Properties = named("my application")
			}
		},
	}
	qpid := amqp.Begin{IncomingWindow: math.MaxInt32, OutgoingWindow: math.MaxInt32}
	protonOpen := amqp.Open{ChannelMax: amqp.Some[uint16](32767)}
	for name, c := range map[string]struct {
		library
		want   Traits
		except map[string]Traits // by option
	}{
		"Qpid JMS": {library: library{amqp.Open{ChannelMax: protonOpen.ChannelMax, Properties: named("QpidJMS")}, qpid}, want: Traits{
			ReportsUndelivered: true, TakesEarlyOutcome: true, WaitsForCredit: true, FailsByDetach: true, RecoversOnlyInCommit: true,
			HangsOnAbort: true, AnswersDrain: true, ResendsOnlyDurable: true, TransactsBySession: true}},
		"Proton C": {library{protonOpen, qpid},
			Traits{ReportsUndelivered: true, TakesEarlyOutcome: true, SurvivesAbort: true, AnswersBarrier: true, StallsAtClose: true},
			map[string]Traits{otherChannelMax: {StallsAtClose: true}}},
		"rhea": {library: library{amqp.Open{}, amqp.Begin{IncomingWindow: 2048, OutgoingWindow: math.MaxUint32}},
			want: Traits{ReportsUndelivered: true, ReportsClose: true}},
		"go-amqp": {library: library{amqp.Open{MaxFrameSize: amqp.Some[uint32](65536)}, amqp.Begin{IncomingWindow: 5000, OutgoingWindow: 5000}}},
		"a router": {library: library{amqp.Open{Properties: named("qpid-dispatch-router")}, qpid},
			want: Traits{ReportsUndelivered: true, TakesEarlyOutcome: true, SurvivesAbort: true, AnswersBarrier: true, IsRouter: true}},
		"qdmanage": {library: library{amqp.Open{Properties: named("qdrouter client")}, qpid},
			want: Traits{ReportsUndelivered: true, TakesEarlyOutcome: true}},
		"another library":            {library: library{amqp.Open{}, amqp.Begin{IncomingWindow: 65535, OutgoingWindow: math.MaxUint32}}},
		"a product that is a number": {library: library{amqp.Open{Properties: named(7)}, amqp.Begin{}}},
	} {
		for option, change := range options {
			open := c.open
			change(&open)
			want, isException := c.except[option]
			if !isException {
				want = c.want
			}
			if got := TraitsOf(&open, &c.begin); got != want {
				t.Errorf("%s with %s: got %+v, want %+v", name, option, got, want)
			}
		}
	}
}

func TestOpenAloneDecidesOnlyHowAClientIsClosed(t *testing.T) {
	for name, c := range map[string]struct {
		open amqp.Open
		want Traits
	}{
		"Proton C":             {amqp.Open{ChannelMax: amqp.Some[uint16](32767)}, Traits{StallsAtClose: true}},
		"rhea":                 {amqp.Open{}, Traits{ReportsClose: true}},
		"rhea with properties": {amqp.Open{Properties: named("MSJSClient")}, Traits{ReportsClose: true}},
		"go-amqp":              {amqp.Open{MaxFrameSize: amqp.Some[uint32](65536)}, Traits{}},
	} {
		if got := TraitsOf(&c.open, nil); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
