from django.urls import path
from inbox import views

urlpatterns = [
    path("inboxes/<str:user>/messages", views.MessagesView.as_view()),
    path("inboxes/<str:user>/messages/<path:message_id>", views.MessageView.as_view()),
    path("sync/<str:user>", views.sync),
]
