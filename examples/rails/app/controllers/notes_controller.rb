class NotesController < ActionController::API
  def index
    render plain: Note.order(:id).pluck(:text).map { |text| "#{text}\n" }.join
  end

  def create
    Note.create!(text: request.raw_post)
    head :created
  end
end
