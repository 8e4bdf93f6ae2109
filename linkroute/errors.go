package linkroute

// wireText is an error whose text is shown to operators verbatim.
type wireText string

func (t wireText) Error() string { return string(t) }

// The reasons for refusing a link route or an autolink (RT 3.1, A1).
const (
	ErrBothSelectors = wireText("Both connection and containerId cannot be specified. Specify only one")
	ErrDirection     = wireText("Invalid value for 'direction'")
	ErrAddressNeeded = wireText("address and direction fields are mandatory")
)
