package web

import (
	"bytes"
	"fmt"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// This file limits the metrics of a site, which a hub does not trust (WEB 2.9). The metrics take three forms at the
// hub: the protobuf bytes, the decoded objects, and the text for Prometheus. Each can be far larger than the one before
// it, so the hub measures each form before it keeps that in memory or sends it.

const (
	maxSiteMetricsBytes = 4 << 20           // of the protobuf bytes, and of the text
	maxSiteSeries       = 20_000            // in the text, where each bucket and quantile is a series
	maxSiteObjects      = 8 * maxSiteSeries // a series with its value and six labels is eight objects
)

// A siteUsage counts what the metrics of one site have used of the limits.
type siteUsage struct{ objects, series, textBytes int }

// addObjects counts the messages and list elements that decoding a message would allocate.
func (u *siteUsage) addObjects(message []byte, kind protoreflect.MessageDescriptor) error {
	for u.objects++; u.objects <= maxSiteObjects; {
		if len(message) == 0 {
			return nil
		}
		number, wireType, size := protowire.ConsumeField(message)
		if size < 0 {
			return protowire.ParseError(size)
		}
		switch field := kind.Fields().ByNumber(number); {
		case field == nil: // the decoder discards it
		case field.Message() != nil && wireType == protowire.BytesType:
			_, _, tagSize := protowire.ConsumeTag(message)
			inner, _ := protowire.ConsumeBytes(message[tagSize:])
			if err := u.addObjects(inner, field.Message()); err != nil {
				return err
			}
		case field.IsList():
			u.objects += size // a packed number takes at least one byte
		}
		message = message[size:]
	}
	return fmt.Errorf("they have more than %d series, labels and values", maxSiteObjects)
}

// addText counts the series and bytes of a family in the text format, which repeats the name and the labels on each line.
func (u *siteUsage) addText(family *dto.MetricFamily) error {
	u.series-- // the TYPE line
	if family.Help != nil {
		u.series--
	}
	_, err := expfmt.MetricFamilyToText(u, family)
	return err
}

// Write counts and discards text. Its error stops the encoder.
func (u *siteUsage) Write(text []byte) (int, error) {
	u.series += bytes.Count(text, []byte("\n"))
	u.textBytes += len(text)
	switch {
	case u.series > maxSiteSeries:
		return 0, fmt.Errorf("they have more than %d series", maxSiteSeries)
	case u.textBytes > maxSiteMetricsBytes:
		return 0, fmt.Errorf("they have more than %d bytes as text", maxSiteMetricsBytes)
	}
	return len(text), nil
}
