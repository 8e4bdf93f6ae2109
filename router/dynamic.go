package router

import "qdrouter/amqp"

// DynamicAddress returns the address by which a link with a dynamic terminus asks to be link-routed, or "". The address must be the
// first of the dynamic node properties (RT E35).
func DynamicAddress(a *amqp.Attach) string {
	var properties amqp.Raw
	if s := a.Source; a.Role == amqp.RoleReceiver && s != nil && s.Dynamic {
		properties = s.DynamicNodeProperties
	} else if t := a.Target; a.Role == amqp.RoleSender && t != nil && t.Dynamic {
		properties = t.DynamicNodeProperties
	}
	it, err := amqp.IterMap(properties)
	if err != nil {
		return ""
	}
	key, value, _ := it.Next()
	if name, _ := key.Text(); string(name) != "x-opt-qd.address" {
		return ""
	}
	address, _ := value.Text()
	return string(address)
}
