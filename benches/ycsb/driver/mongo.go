package main

import (
	"context"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"
)

var background = context.Background()

// mongoSystem is a collection whose writes are acknowledged after the journal is on disk.
type mongoSystem struct{ collection *mongo.Collection }

func openMongo(uri string) (system, error) {
	connection, err := mongo.Connect(options.Client().ApplyURI(uri).SetWriteConcern(writeconcern.Journaled()))
	if err != nil {
		return nil, err
	}
	return &mongoSystem{connection.Database("ycsb").Collection("usertable")}, nil
}

func (m *mongoSystem) connect() (store, error) { return &mongoStore{collection: m.collection}, nil }

func (m *mongoSystem) create() error {
	return m.collection.Database().CreateCollection(background, m.collection.Name())
}

func (m *mongoSystem) insertAll(records []record) error {
	var documents []bson.D
	for _, r := range records {
		documents = append(documents, documentOf(r.key, &r.values))
	}
	_, err := m.collection.InsertMany(background, documents)
	return err
}

func (m *mongoSystem) index() error {
	_, err := m.collection.Indexes().CreateOne(background, mongo.IndexModel{Keys: pair("field0", 1)})
	return err
}

func (m *mongoSystem) settle() error { return nil }

func (m *mongoSystem) admin(command string) (bson.Raw, error) {
	return m.collection.Database().Client().Database("admin").RunCommand(background, pair(command, 1)).Raw()
}

func (m *mongoSystem) counters() (map[string]float64, error) {
	status, err := m.admin("serverStatus")
	if err != nil {
		return nil, err
	}
	number := func(path ...string) float64 { return float64(status.Lookup(path...).AsInt64()) }
	return map[string]float64{
		"selects":        number("opcounters", "query") + number("opcounters", "getmore"),
		"writes":         number("opcounters", "insert") + number("opcounters", "update"),
		"log_bytes":      number("wiredTiger", "log", "log bytes written"),
		"received_bytes": number("network", "bytesIn"),
	}, nil
}

func pair(key string, value any) bson.D { return bson.D{{Key: key, Value: value}} }

type mongoStore struct {
	collection *mongo.Collection
	values     fields
}

func (m *mongoStore) visit(document bson.Raw, each visitor) error {
	elements, err := document.Elements()
	if err != nil || len(elements) != 1+fieldCount {
		return fmt.Errorf("unexpected document: %v", document)
	}
	for field, element := range elements[1:] {
		text := element.Value().Value // a length of four bytes, the string, and a zero
		m.values[field] = text[4 : len(text)-1]
	}
	return each(elements[0].Value().StringValue(), &m.values)
}

func (m *mongoStore) find(filter, order bson.D, count int, each visitor) error {
	cursor, err := m.collection.Find(background, filter, options.Find().SetSort(order).SetLimit(int64(count)))
	if err != nil {
		return err
	}
	defer cursor.Close(background)
	for cursor.Next(background) {
		if err := m.visit(cursor.Current, each); err != nil {
			return err
		}
	}
	return cursor.Err()
}

func documentOf(key string, values *[fieldCount]string) bson.D {
	document := pair("_id", key)
	for field, value := range values {
		document = append(document, bson.E{Key: fieldNames[field], Value: value})
	}
	return document
}

func (m *mongoStore) insert(key string, values *[fieldCount]string) error {
	_, err := m.collection.InsertOne(background, documentOf(key, values))
	return err
}

func (m *mongoStore) update(key string, field int, value string) error {
	result, err := m.collection.UpdateOne(background, pair("_id", key), pair("$set", pair(fieldNames[field], value)))
	if err == nil && result.ModifiedCount != 1 {
		err = fmt.Errorf("update of %s changed %d documents", key, result.ModifiedCount)
	}
	return err
}

func (m *mongoStore) read(key string, each visitor) error {
	document, err := m.collection.FindOne(background, pair("_id", key)).Raw()
	if err != nil {
		return err
	}
	return m.visit(document, each)
}

func (m *mongoStore) scan(start string, count int, each visitor) error {
	return m.find(pair("_id", pair("$gte", start)), pair("_id", 1), count, each)
}

func (m *mongoStore) top(bound string, each visitor) error {
	return m.find(pair("field0", pair("$lt", bound)), pair("field0", -1), topCount, each)
}
