import { at, entity, refuses, test } from "quokka:test";

test("a user cannot join a room twice", () => {
  const room = entity("room", "lobby");
  room.create({ title: "Lobby" });
  room.join({ name: "ann" });
  refuses(() => room.join({ name: "ann" }), "is_member");
  room.leave({ name: "ann" });
  room.is({ members: [] });
});

test("a message keeps its time, and only its author edits it", () => {
  const message = entity("message", "m1");
  at("2027-01-01T00:00:00Z", () => message.post({ room: "lobby", author: "ann", text: "Helo" }));
  refuses(() => message.edit({ author: "bob", text: "Bye" }), "not_the_author");
  message.edit({ author: "ann", text: "Hello" });
  message.is({ text: "Hello", edited: true, written_at: Date.parse("2027-01-01T00:00:00Z") });
});
