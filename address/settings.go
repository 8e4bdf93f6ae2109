package address

// Fault is an error in the configuration of an address. Operators and scripts see its text unchanged (MG 8.2, RT F8 to F13).
type Fault string

func (f Fault) Error() string { return string(f) }

// The faults.
const (
	ErrNeither         = Fault("Either a 'prefix' or 'pattern' attribute must be provided")
	ErrBoth            = Fault("Cannot specify both a 'prefix' and a 'pattern' attribute")
	ErrPrefixTokens    = Fault("Prefix invalid - no tokens")
	ErrPatternTokens   = Fault("Pattern invalid - no tokens")
	ErrFallback        = Fault("Fallback cannot be specified with waypoint or non-zero ingress and egress phases")
	ErrPhases          = Fault("Phase values must be between 0 and 9")
	ErrPriority        = Fault("Priority value, if present, must be between 0 and QDR_MAX_PRIORITY")
	ErrAutoLinkPhase   = Fault("autoLink phase must be between 0 and 9")
	ErrAutoLinkAddress = Fault("autoLink address must be one of the network, not of a single router")
)

// Settings are the configuration of all addresses that match a prefix or pattern (RT 2.2, 2.3).
type Settings struct {
	Prefix, Pattern           string // exactly one is set
	IngressPhase, EgressPhase int    // 0..9
	Waypoint                  bool   // configured as a waypoint, whatever the phases are
	Priority                  int    // 0..9, -1 = none
	Fallback                  bool
}

// Check validates the settings and returns their pattern (MG 7.5).
func (s *Settings) Check() (Pattern, error) {
	p, err := ParsePattern(s.Prefix, s.Pattern)
	switch {
	case err != nil:
		return "", err
	case s.Fallback && (s.Waypoint || s.IngressPhase != 0 || s.EgressPhase != 0):
		return "", ErrFallback
	case !IsPhase(s.IngressPhase) || !IsPhase(s.EgressPhase):
		return "", ErrPhases
	case s.Priority < -1 || s.Priority > 9:
		return "", ErrPriority
	}
	return p, nil
}

// IsPhase reports whether n is a valid phase (RT F15).
func IsPhase(n int) bool { return 0 <= n && n <= 9 }

// CheckAutoLink validates the address and the phase of an autolink (RT A1).
func CheckAutoLink(written string, phase int) error {
	if !IsPhase(phase) {
		return ErrAutoLinkPhase
	}
	var anywhere Home // the router's identity does not affect the result
	if key, ok := anywhere.Key(written, '0'); !ok || key.Class() != Mobile {
		return ErrAutoLinkAddress
	}
	return nil
}
