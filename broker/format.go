package broker

import "qdrouter/amqp"

// A versionedStore is shared with cluster members that may run an older release.
type versionedStore interface {
	RequireVersion(version int, feature string) error
}

// requireFormat must be called before a feature is used that needs that version of the stored formats. It returns an error that
// names the feature while a cluster member cannot follow.
func (k *core) requireFormat(version int, feature string) *amqp.Error {
	s, ok := k.store.(versionedStore)
	if !ok {
		return nil
	}
	if err := s.RequireVersion(version, feature); err != nil {
		return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: err.Error()}
	}
	return nil
}
