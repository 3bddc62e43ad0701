# Sourced by tests/run: the stage that runs third-party generators on the OpenAPI description.

stage_generators() {
  local directory=tests/system/openapi-generators
  start_quokka "sqlite:$place/quokka.sqlite" --entities $directory/entities --views $directory/views
  $directory/run "$BASE"
}
