package queuelink

import (
	"qdrouter/amqp"
)

// withProperty returns link properties with one more entry.
func withProperty(properties amqp.Raw, key amqp.Symbol, value any) amqp.Raw {
	return amqp.AppendValue(nil, append(otherProperties(properties, key), amqp.MapEntry{Key: key, Value: value}))
}

// withoutProperty returns link properties without one entry, or nil if none is left.
func withoutProperty(properties amqp.Raw, key amqp.Symbol) amqp.Raw {
	others := otherProperties(properties, key)
	if len(others) == 0 {
		return nil
	}
	return amqp.AppendValue(nil, others)
}

// otherProperties returns all entries except those whose string or symbol key is key. The entries
// are not decoded and encoded again, so that a broker reads exactly what policy has checked.
func otherProperties(properties amqp.Raw, key amqp.Symbol) (others amqp.Map) {
	it, err := amqp.IterMap(properties)
	if err != nil {
		return nil
	}
	for k, value, ok := it.Next(); ok; k, value, ok = it.Next() {
		if name, _ := k.Text(); string(name) != string(key) {
			others = append(others, amqp.MapEntry{Key: k, Value: value})
		}
	}
	return others
}

// Lookup returns the value of a string or symbol key in an encoded map, or nil.
func Lookup(properties amqp.Raw, key amqp.Symbol) amqp.Raw {
	it, err := amqp.IterMap(properties)
	if err != nil {
		return nil
	}
	for k, value, ok := it.Next(); ok; k, value, ok = it.Next() {
		if name, _ := k.Text(); string(name) == string(key) {
			return value
		}
	}
	return nil
}

// property returns the decoded value of one link property, or nil.
func property(properties amqp.Raw, key amqp.Symbol) any {
	v, _ := Lookup(properties, key).Value()
	return v
}

// propertyFields returns the value of a link property that is a list, or nil.
func propertyFields(properties amqp.Raw, key amqp.Symbol) amqp.List {
	fields, _ := property(properties, key).(amqp.List)
	return fields
}

// field returns an element of a list, or the zero value if it is missing or has another type.
func field[T any](fields amqp.List, i int) (v T) {
	if i < len(fields) {
		v, _ = fields[i].(T)
	}
	return v
}

// cutProperty returns the list that is a property's value, and the other properties.
func cutProperty(properties amqp.Raw, key amqp.Symbol) (fields amqp.List, rest amqp.Raw) {
	if properties.IsNull() {
		return nil, properties
	}
	all := propertyMap(properties)
	v, found := all.Get(key)
	if !found {
		return nil, properties
	}
	fields, _ = v.(amqp.List)
	if all = otherProperties(properties, key); len(all) == 0 {
		return fields, nil
	}
	return fields, amqp.AppendValue(nil, all)
}
