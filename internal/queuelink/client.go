package queuelink

import "qdrouter/amqp"

// A Client tells a broker which client a router's link serves, for display to an operator. Nothing
// is decided by it.
type Client struct {
	Router          string
	Connection      uint64 // the management identity of the client's connection at Router
	Container, Link string
	Host            string // the client's network address
}

const propertyClient amqp.Symbol = "qd.client"

// maxClientText bounds each text of a [Client], in bytes.
const maxClientText = 128

// Shortened returns c with texts of a bounded length.
func (c Client) Shortened() Client {
	c.Router, c.Container, c.Link = shorten(c.Router, maxClientText), shorten(c.Container, maxClientText), shorten(c.Link, maxClientText)
	c.Host = shorten(c.Host, maxClientText)
	return c
}

// AddTo returns link properties with the client added. The router is left out, because the
// [Binding] has it.
func (c Client) AddTo(properties amqp.Raw) amqp.Raw {
	c = c.Shortened()
	return withProperty(properties, propertyClient, amqp.List{c.Connection, c.Container, c.Link, c.Host})
}

// WithoutClient returns link properties without the description of the client.
func WithoutClient(properties amqp.Raw) amqp.Raw { return withoutProperty(properties, propertyClient) }

// ParseClient returns what the properties of a broker link say about its client.
func ParseClient(properties amqp.Raw) Client {
	fields := propertyFields(properties, propertyClient)
	b, _ := ParseBinding(properties)
	return Client{b.Router, field[uint64](fields, 0), field[string](fields, 1), field[string](fields, 2), field[string](fields, 3)}.Shortened()
}
